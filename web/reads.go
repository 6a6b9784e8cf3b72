package web

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/budget"
)

// maxRunning is how many reads of a value run at a time for requests with the same rights. Further requests wait for up to two reads, so it
// is more than most small values need.
const maxRunning = 16

// readCoalescer lets requests with the same rights share reads, so that a value which many load at once is read a few times, and not sent to a
// gateway for each of them. A request gets the result of a read that began after it came, which is linearizable.
type readCoalescer struct {
	slots *budget.Pool // for values that a node in this process reads. Other nodes limit what they send to it.

	mu   sync.Mutex
	keys map[target]*keyReads // those that are being read; guarded by mu, as all that is in it
}

// target is equal for requests that read the same value with the same rights.
type target struct {
	key   string
	stale bool // does not wait for the others, which need a leader

	db                  *skiff.DB // what Options.DB has returned, or nil
	authorization, role string    // otherwise
}

type keyReads struct {
	target
	running int
	next    *batch        // nil if no request waits for a read
	full    chan struct{} // has an element while a request waits for room. The others wait for that one, and share what it has found.
}

// batch are requests that wait for a read to end, and then share the next one.
type batch struct {
	waiting int           // with the one that reads
	read    chan struct{} // has an element when one of them shall read
	done    chan struct{} // closed when what follows is set

	found *payload // nil without err: the request that has read is gone, so the others have to read again
	err   error
}

func newReadCoalescer(slots int64) *readCoalescer {
	return &readCoalescer{slots: budget.NewPool(slots, slots), keys: map[target]*keyReads{}}
}

// join returns a key for a request, and what it has to wait for, nil if it can read at once.
func (r *readCoalescer) join(t target) (*keyReads, *batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.keys[t]
	if k == nil {
		k = &keyReads{target: t, full: make(chan struct{}, 1)}
		r.keys[t] = k
	}
	if k.running < maxRunning {
		k.running++
		return k, nil
	}
	if k.next == nil {
		k.next = &batch{read: make(chan struct{}, 1), done: make(chan struct{})}
	}
	k.next.waiting++
	return k, k.next
}

// finish ends a read, and begins the next one. The caller holds r.mu.
func (r *readCoalescer) finish(k *keyReads) {
	switch {
	case k.next != nil:
		k.next.read <- struct{}{}
		k.next = nil
	case k.running == 1:
		delete(r.keys, k.target)
	default:
		k.running--
	}
}

// leave is for a request that does not wait any more.
func (r *readCoalescer) leave(k *keyReads, b *batch, responses *responseBudget) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.waiting--
	select {
	case <-b.done:
		if b.found != nil {
			responses.release(b.found)
		}
		return
	default:
	}
	switch {
	case b.waiting > 0:
	case k.next == b:
		k.next = nil
	default: // it was to read
		r.finish(k)
	}
}

var (
	errNoKey = &statusError{http.StatusNotFound, errors.New("there is no such key")}
	errBusy  = &statusError{http.StatusServiceUnavailable, errors.New("earlier requests for this value have no answer yet: try again, here or at another node")}
)

func (q *request) target() target {
	t := target{key: q.name, stale: q.query.Get("read") == "stale"}
	if q.s.options.DB != nil {
		t.db = q.db
		return t
	}
	t.authorization = q.Header.Get("Authorization")
	t.role, _ = roleOf(q.Request)
	return t
}

// read returns the key's value when there is room for it. The caller calls room.release when it is sent.
func (q *request) read(ctx context.Context, db *skiff.DB) (*payload, error) {
	if q.Method == http.MethodHead || q.Header.Get("If-None-Match") != "" { // the answer needs no room, or seldom
		return q.fetch(ctx, db, make(chan struct{}, 1))
	}
	for {
		k, b := q.s.reads.join(q.target())
		if b == nil {
			return q.readFor(ctx, db, k, nil)
		}
		select {
		case <-b.read:
			return q.readFor(ctx, db, k, b)
		case <-b.done:
			if b.found != nil || b.err != nil {
				return b.found, b.err
			}
		case <-ctx.Done():
			q.s.reads.leave(k, b, q.s.responses)
			return nil, errBusy
		}
	}
}

// readFor reads the value for a batch, or for this request alone if that is nil.
func (q *request) readFor(ctx context.Context, db *skiff.DB, k *keyReads, b *batch) (found *payload, err error) {
	defer func() {
		r := q.s.reads
		r.mu.Lock()
		defer r.mu.Unlock()
		r.finish(k)
		if b == nil {
			return
		}
		if err == nil && found != nil {
			q.s.responses.addRefs(found, b.waiting-1)
			b.found = found
		} else if ctx.Err() == nil {
			b.err = err
		}
		close(b.done)
	}()
	return q.fetch(ctx, db, k.full)
}

// fetch reads the value. full is that of its key.
func (q *request) fetch(ctx context.Context, db *skiff.DB, full chan struct{}) (*payload, error) {
	found, _, err := q.load(ctx, db, nil)
	if found != nil || err != nil {
		return found, err
	}
	select {
	case full <- struct{}{}:
		defer func() { <-full }()
	case <-ctx.Done():
		return nil, errBusy
	}
	var reserved *reservation
	for {
		found, size, err := q.load(ctx, db, reserved)
		if found != nil || err != nil {
			return found, err
		}
		if reserved, err = q.s.responses.reserve(ctx, q.caller(), size); err != nil {
			return nil, err
		}
	}
}

// load reads the value. If there is no room for it, load returns how much it needs. It takes over the reserved space.
func (q *request) load(ctx context.Context, db *skiff.DB, reserved *reservation) (found *payload, size int, err error) {
	ctx, slot := q.s.reads.slots.WithSlot(ctx)
	defer slot.Release()
	value, version, err := db.GetVersioned(ctx, []byte(q.name))
	if errors.Is(err, leveldb.ErrNotFound) {
		err = errNoKey
	}
	if err != nil {
		reserved.release()
		return nil, 0, err
	}
	changes := []skiff.Change{{Key: []byte(q.name), Value: value, Version: version}}
	found = q.s.responses.acquire(q.caller, payloadKey{q.name, q.name, version}, changes, reserved)
	if found == nil && (q.Method == http.MethodHead || q.notModified(version)) { // the answer has no body
		found = &payload{changes: changes}
	}
	return found, sizeOf(changes), nil
}
