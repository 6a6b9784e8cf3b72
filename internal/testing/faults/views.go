package faults

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Views is a workload that keeps read views (snapshots, iterators and transactions) open while
// other clients write and faults occur. A view must show the state at one log index on every read.
// If its node is gone, it must return an error rather than different content.
var Views = Workload{"views", func(s *scope) work { return &views{scope: s} }}

const (
	// viewsPerClient is the number of views that a client keeps open.
	viewsPerClient = 3
	// viewKeys is the number of keys that are written in one batch, with the same number.
	viewKeys = 8
	// viewPadding makes a view's content too large for a client to fetch in one request.
	viewPadding = 4 << 10
)

// views holds the last written number, and the open views.
type views struct {
	*scope
	number  int
	holders []*holder // each is used only by its client, until the clients stop
}

// holder is a client and its open views.
type holder struct {
	*client
	v         *views
	openViews []*openView
}

func (v *views) begin(ctx context.Context) error { return v.write(v.nodes.Client().WithContext(ctx)) }

func (v *views) client(cl *client) (step func()) {
	h := &holder{client: cl, v: v}
	v.holders = append(v.holders, h)
	return h.step
}

func (h *holder) step() {
	switch p, n := h.rnd.IntN(100), len(h.openViews); {
	case n < viewsPerClient && p < 20:
		h.open()
	case n > 0 && p < 40:
		h.reread(h.rnd.IntN(n), h.rnd.IntN(30) == 0)
	default:
		ctx, cancel := h.opContext()
		defer cancel()
		h.v.wrote(h.v.write(h.db().WithContext(ctx)))
	}
}

// write writes a new number to all keys.
func (v *views) write(db *skiff.DB) error {
	v.mu.Lock()
	v.number++
	n := v.number
	v.mu.Unlock()

	padding := viewPadding
	if n%4 == 0 {
		padding *= 2 // the leader compresses values from 8 KiB on
	}
	value := append(strconv.AppendInt(nil, int64(n), 10), make([]byte, padding)...)

	var b leveldb.Batch
	for i := range viewKeys {
		b.Put(v.key(fmt.Sprintf("all-%d", i)), value)
	}
	// The set of keys changes too.
	b.Put(v.key(fmt.Sprintf("some-%d", n%5)), value)
	b.Delete(v.key(fmt.Sprintf("some-%d", (n+2)%5)))
	return db.Write(&b, nil)
}

// open opens a view, and reads it for the first time.
func (h *holder) open() {
	db, stale := h.anyDB(), h.rnd.IntN(3) == 0
	if stale {
		db = db.WithConsistency(skiff.StaleReads)
	}
	view, err := viewKinds[h.rnd.IntN(len(viewKinds))](db, h.v)
	if !h.v.answered(err) {
		return
	}
	if view.want, err = view.read(); !h.v.answered(err) {
		view.release()
		return
	}
	if wrong := checkView(view.want, h.v.prefix, stale); wrong != "" {
		h.v.failf("%s, stale: %t: %s", view.kind, stale, wrong)
	}
	h.openViews = append(h.openViews, view)
}

// reread reads view i again and compares the content. It closes the view if last is set, or after
// an error.
func (h *holder) reread(i int, last bool) {
	view := h.openViews[i]
	got, err := view.read()
	if h.v.answered(err) {
		if wrong := compareViews(view.want, got); wrong != "" {
			h.v.failf("%s: %s", view.kind, wrong)
		}
	}
	if err != nil || last {
		view.release()
		h.openViews = slices.Delete(h.openViews, i, i+1)
	}
}

// check reads all open views once more and closes them.
func (v *views) check(context.Context) {
	v.t.Helper()
	for _, h := range v.holders {
		for len(h.openViews) > 0 {
			h.reread(0, true)
		}
	}
}
