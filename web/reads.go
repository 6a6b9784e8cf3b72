package web

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// maxRunningReads limits the concurrent reads per target (the same key, consistency and
// permissions). A further request waits for a running read to finish, and then for the next read,
// which can double its latency. So the limit is high enough that reads of small values rarely reach
// it.
const maxRunningReads = 16

// readCoalescer lets requests for the same key with the same permissions share reads. A value that
// many clients request at once is then read, and sent to a gateway (a handler on a remote client),
// only a few times. A request only gets the result of a read that started after the request
// arrived, which keeps it linearizable.
type readCoalescer struct {
	slots *budget.Pool // limits concurrent reads on a local node; remote nodes have their own limits

	mu   sync.Mutex
	keys map[target]*keyReads // keys with reads in progress; mu guards the map and its values
}

// target identifies the requests that can share a read: same key, consistency and permissions.
type target struct {
	key  string
	read string // the parameter; stale reads must not wait behind reads that need a leader

	db                  *skiff.DB // the result of Options.DB, if that is set
	authorization, role string    // the credentials, if Options.DB is not set
}

// keyReads is the state of the reads for one target.
type keyReads struct {
	target
	running int        // number of reads in progress, at most maxRunningReads
	next    *readBatch // nil if no request waits for a read
	// memoryWait is a lock, so that only one request for the target waits for memory at a time. The
	// others can then share its value.
	memoryWait chan struct{}
}

// readBatch is a group of requests that wait for a running read to finish, and then share the next
// read.
type readBatch struct {
	waiting int           // includes the request that reads
	mayRead chan struct{} // signals one of the requests to do the read
	done    chan struct{} // closed when result and err are set

	// If result and err are both nil, the reading request was canceled, and the others must retry.
	result *payload
	err    error
}

func newReadCoalescer(slots int64) *readCoalescer {
	return &readCoalescer{slots: budget.NewPool(slots, slots), keys: map[target]*keyReads{}}
}

// join registers a request for a target. It returns the state of the target's reads. If fewer than
// maxRunningReads are running, the request may read at once, and the batch is nil. Otherwise the
// request waits in the batch, whose requests share the next read.
func (r *readCoalescer) join(t target) (*keyReads, *readBatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	reads := r.keys[t]
	if reads == nil {
		reads = &keyReads{target: t, memoryWait: make(chan struct{}, 1)}
		r.keys[t] = reads
	}

	if reads.running < maxRunningReads {
		reads.running++
		return reads, nil
	}

	if reads.next == nil {
		reads.next = &readBatch{mayRead: make(chan struct{}, 1), done: make(chan struct{})}
	}
	reads.next.waiting++
	return reads, reads.next
}

// finish records that a read has finished. If a batch of requests is waiting, finish signals one of
// them to read instead. The caller holds r.mu.
func (r *readCoalescer) finish(reads *keyReads) {
	switch {
	case reads.next != nil:
		reads.next.mayRead <- struct{}{}
		reads.next = nil
	case reads.running == 1:
		delete(r.keys, reads.target)
	default:
		reads.running--
	}
}

// leave removes a canceled request from b, the batch in which it waited for a shared read.
func (r *readCoalescer) leave(reads *keyReads, b *readBatch, responses *responseBudget) {
	r.mu.Lock()
	defer r.mu.Unlock()

	b.waiting--
	select {
	case <-b.done:
		if b.result != nil {
			responses.release(b.result) // the result already has a reference for this request
		}
		return
	default:
	}

	switch {
	case b.waiting > 0: // other requests remain in the batch
	case reads.next == b: // the batch is empty, and was not told to read yet
		reads.next = nil
	default: // the batch was told to read, but has no request left
		r.finish(reads)
	}
}

var (
	errNoKey = &statusError{http.StatusNotFound, errors.New("there is no such key")}
	errBusy  = &statusError{http.StatusServiceUnavailable,
		errors.New("timed out behind earlier requests for this value: try again, here or at another node")}
)

// target returns what the request must have in common with others to share a read.
func (q *request) target() target {
	t := target{key: q.pathParam, read: q.query.Get("read")}
	if q.s.options.DB != nil {
		t.db = q.db
		return t
	}

	t.authorization = q.Header.Get("Authorization")
	t.role, _ = roleOf(q.Request)
	return t
}

// readShared returns the key's value once the response budget can hold it. Concurrent requests for
// the key may share one read; see readCoalescer. The caller must release the payload after sending
// it.
func (q *request) readShared(ctx context.Context, db *skiff.DB) (*payload, error) {
	if q.Method == http.MethodHead || q.Header.Get("If-None-Match") != "" { // such responses rarely have a body
		return q.fetch(ctx, db, make(chan struct{}, 1)) // unshared, so with a lock of its own
	}

	for {
		reads, b := q.s.reads.join(q.target())
		if b == nil {
			return q.readForBatch(ctx, db, reads, nil)
		}

		select {
		case <-b.mayRead:
			return q.readForBatch(ctx, db, reads, b)
		case <-b.done:
			if b.result != nil || b.err != nil {
				return b.result, b.err
			}
			// The request that read for the batch was canceled. Try again.
		case <-ctx.Done():
			q.s.reads.leave(reads, b, q.s.responses)
			return nil, errBusy
		}
	}
}

// readForBatch reads the value for all requests in b, or only for this request if b is nil. It then
// passes the result to the waiting requests. An error is passed on only if this request was not
// canceled; otherwise the others retry.
func (q *request) readForBatch(
	ctx context.Context, db *skiff.DB, reads *keyReads, b *readBatch,
) (result *payload, err error) {
	defer func() {
		r := q.s.reads
		r.mu.Lock()
		defer r.mu.Unlock()
		r.finish(reads)
		if b == nil {
			return
		}

		if err == nil && result != nil {
			q.s.responses.addRefs(result, b.waiting-1) // one for each other request in the batch
			b.result = result
		} else if ctx.Err() == nil {
			b.err = err
		}
		close(b.done)
	}()

	return q.fetch(ctx, db, reads.memoryWait)
}

// fetch reads the value. If the response budget is exhausted, it waits for memory and reads again.
// memoryWait is a lock that lets only one request for the value wait for memory at a time.
func (q *request) fetch(ctx context.Context, db *skiff.DB, memoryWait chan struct{}) (*payload, error) {
	result, _, err := q.tryFetch(ctx, db, nil)
	if result != nil || err != nil {
		return result, err
	}

	select {
	case memoryWait <- struct{}{}:
		defer func() { <-memoryWait }()
	case <-ctx.Done():
		return nil, errBusy
	}

	var reserved *reservation
	for {
		result, size, err := q.tryFetch(ctx, db, reserved)
		if result != nil || err != nil {
			return result, err
		}
		if reserved, err = q.s.responses.reserve(ctx, q.caller(), size); err != nil {
			return nil, err
		}
	}
}

// tryFetch reads the value once. If the response budget cannot hold the value, result is nil and
// size is the memory needed. tryFetch takes ownership of reserved, which is memory from an earlier
// wait, or nil.
func (q *request) tryFetch(
	ctx context.Context, db *skiff.DB, reserved *reservation,
) (result *payload, size int, err error) {
	ctx, slot := q.s.reads.slots.WithSlot(ctx) // limits concurrent reads on a local node
	defer slot.Release()

	found, err := hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Get(db, ctx, []byte(q.pathParam))
	if errors.Is(err, leveldb.ErrNotFound) {
		err = errNoKey
	}
	if err != nil {
		reserved.release()
		return nil, 0, err
	}

	changes := []skiff.Change{found}
	key := payloadKey{prefix: q.pathParam, first: q.pathParam, version: found.Version}
	result = q.s.responses.acquire(q.caller, key, changes, reserved)
	if result == nil && (q.Method == http.MethodHead || q.notModified(found.Version)) { // the response has no body
		result = &payload{changes: changes}
	}
	return result, sizeOf(changes), nil
}
