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

// maxRunning limits the concurrent reads per target. Further requests wait for up to two reads, so
// the limit is higher than most small values ever reach.
const maxRunning = 16

// readCoalescer lets requests for the same key with the same permissions share reads. A value that
// many clients request at once is then read, and sent to a gateway, only a few times. A request
// only gets the result of a read that started after the request arrived, which keeps it
// linearizable.
type readCoalescer struct {
	slots *budget.Pool // limits concurrent reads on a local node; remote nodes have their own limits

	mu   sync.Mutex
	keys map[target]*keyReads // keys with reads in progress; mu guards the map and its values
}

// target identifies the requests that can share a read: same key, consistency and permissions.
type target struct {
	key   string
	stale bool // stale reads must not wait behind reads that need a leader

	db                  *skiff.DB // the result of Options.DB, if that is set
	authorization, role string    // the credentials, if Options.DB is not set
}

type keyReads struct {
	target
	running int
	next    *batch        // nil if no request waits for a read
	full    chan struct{} // lock held by the one request that waits for memory; the others then share its value
}

// batch is a group of requests that wait for a running read to finish, and then share the next
// read.
type batch struct {
	waiting int           // includes the request that reads
	read    chan struct{} // signals one of the requests to do the read
	done    chan struct{} // closed when found and err are set

	found *payload // if both are nil, the reading request was canceled, and the others must retry
	err   error
}

func newReadCoalescer(slots int64) *readCoalescer {
	return &readCoalescer{slots: budget.NewPool(slots, slots), keys: map[target]*keyReads{}}
}

// join registers a request. It returns the state of the key, and the batch to wait in. The batch is
// nil if the request may read at once.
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

// finish releases a running read's slot, or passes it to the waiting batch. The caller holds r.mu.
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

// leave removes a canceled request from its batch.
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
	default: // the batch was told to read, but has no request left
		r.finish(k)
	}
}

var (
	errNoKey = &statusError{http.StatusNotFound, errors.New("there is no such key")}
	errBusy  = &statusError{http.StatusServiceUnavailable, errors.New("timed out behind earlier requests for this value: try again, here or at another node")}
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

// read returns the key's value once the response budget can hold it. The caller must release the
// payload after sending it.
func (q *request) read(ctx context.Context, db *skiff.DB) (*payload, error) {
	if q.Method == http.MethodHead || q.Header.Get("If-None-Match") != "" { // such responses rarely have a body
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

// readFor reads the value for all requests in b, or only for this request if b is nil.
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

// fetch reads the value. If the response budget is exhausted, it waits for memory and reads again.
// full is keyReads.full of the key.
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

// load reads the value once. If the response budget cannot hold the value, found is nil and size is
// the memory needed. load takes ownership of reserved.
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
	if found == nil && (q.Method == http.MethodHead || q.notModified(version)) { // the response has no body
		found = &payload{changes: changes}
	}
	return found, sizeOf(changes), nil
}
