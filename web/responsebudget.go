package web

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/budget"
)

// responseBudget limits the memory for the values in responses. A quarter of it is reserved for
// responses up to 64 KiB, so that they do not queue behind larger ones.
//
// Each request reads with its caller's permissions. Requests that have read the same data share one
// copy of it. A request that gets no memory drops its data, waits for memory, and reads again.
//
// One caller may use a quarter of the budget, or one value, so that a client with many slow
// downloads cannot starve others. A shared payload is charged to its first caller. [localCaller]
// has no quota.
type responseBudget struct {
	memory *budget.Memory

	mu       sync.Mutex
	payloads map[payloadKey]*payload // guarded by mu

	quotaMu sync.Mutex
	quotas  map[string]*callerQuota // by caller; guarded by quotaMu
}

// largeValue is the default maximum size of a value.
const largeValue = 8 << 20

func newResponseBudget(bytes int64) *responseBudget {
	return &responseBudget{
		memory:   budget.NewMemory(bytes, max(bytes/4, largeValue)),
		payloads: map[payloadKey]*payload{},
		quotas:   map[string]*callerQuota{},
	}
}

// payloadKey identifies a payload. Equal keys mean equal data, unless Options.DB returns different
// databases.
type payloadKey struct {
	prefix, first string // the requested key or prefix, and the first key in the payload
	version       uint64
}

// payload is the reference-counted data of one or more responses. It is immutable while it is
// referenced.
type payload struct {
	changes     []skiff.Change
	key         payloadKey
	reservation *reservation // nil if the payload is too small to be charged
	refs        int          // guarded by responseBudget.mu
}

// maxUnchargedSize is the size up to which a payload is not charged to the budget. It costs no more than
// the request itself.
const maxUnchargedSize = 4 << 10

// acquire returns a reference to the shared payload for changes, or nil if the budget cannot hold
// them. Responses with the same key and data share one payload. acquire takes ownership of
// reserved, which is memory from an earlier wait, or nil. The caller must release the payload after
// sending it. callerOf names the client whose quota is charged. It is called only for payloads that
// are charged, because it can cost a round trip.
func (r *responseBudget) acquire(
	callerOf func() string, key payloadKey, changes []skiff.Change, reserved *reservation,
) *payload {
	size := sizeOf(changes)
	if size <= maxUnchargedSize {
		reserved.release()
		return &payload{changes: changes}
	}

	caller := callerOf()
	r.mu.Lock()
	shared := r.payloads[key]
	if shared == nil {
		defer r.mu.Unlock()
		shared = r.add(caller, changes, size, reserved)
		if shared != nil {
			shared.key = key
			r.payloads[key] = shared
		}
		return shared
	}

	shared.refs++
	r.mu.Unlock()
	if slices.EqualFunc(shared.changes, changes, sameChange) {
		reserved.release()
		return shared
	}

	r.release(shared) // same key, but other data (see payloadKey): use an unshared payload
	return r.add(caller, changes, size, reserved)
}

// add returns a new payload with one reference, or nil if the budget cannot hold it. It takes
// ownership of reserved, which may be nil.
func (r *responseBudget) add(caller string, changes []skiff.Change, size int, reserved *reservation) *payload {
	if reserved == nil || reserved.size != size { // the value may have changed during the wait
		reserved.release()
		reserved = r.tryReserve(caller, size)
	}
	if reserved == nil {
		return nil
	}
	return &payload{changes: changes, reservation: reserved, refs: 1}
}

// addRefs adds references to a payload for more responses. Each of them must call release.
func (r *responseBudget) addRefs(shared *payload, more int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	shared.refs += more
}

// release drops a reference, and frees the payload's memory after the last one.
func (r *responseBudget) release(p *payload) {
	if p.reservation == nil {
		return // not charged to the budget
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	p.refs--
	if p.refs > 0 {
		return
	}

	if r.payloads[p.key] == p {
		delete(r.payloads, p.key)
	}
	p.changes = nil
	p.reservation.release()
}

func sameChange(a, b skiff.Change) bool {
	return a.Version == b.Version && a.Deleted == b.Deleted && a.Expiry == b.Expiry &&
		bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

// sizeOf estimates the memory that changes use, in bytes.
func sizeOf(changes []skiff.Change) (n int) {
	const overheadPerChange = 128
	for _, c := range changes {
		n += len(c.Key) + len(c.Value) + overheadPerChange
	}
	return n
}

// callerQuota is one caller's share of a responseBudget.
type callerQuota struct {
	*budget.MemoryShare
	reservations int // guarded by responseBudget.quotaMu
}

// reservation is memory taken from a responseBudget. The holder of a reservation must not wait for
// a second one: both can count against the same quota, which could deadlock.
type reservation struct {
	owner  *responseBudget
	caller string
	quota  *callerQuota
	size   int
}

// newReservation returns a reservation whose memory is not acquired yet. It creates the caller's
// quota if needed.
func (r *responseBudget) newReservation(caller string, size int) *reservation {
	r.quotaMu.Lock()
	defer r.quotaMu.Unlock()
	quota := r.quotas[caller]
	if quota == nil {
		quota = &callerQuota{MemoryShare: r.memory.NewShare()}
		if caller != localCaller { // usually a reverse proxy; it gets a fresh quota each time
			r.quotas[caller] = quota
		}
	}

	quota.reservations++
	return &reservation{r, caller, quota, size}
}

// drop discards a reservation that holds no memory. The caller's quota is deleted with its last
// reservation.
func (res *reservation) drop() {
	res.owner.quotaMu.Lock()
	defer res.owner.quotaMu.Unlock()
	res.quota.reservations--
	if res.quota.reservations == 0 {
		delete(res.owner.quotas, res.caller)
	}
}

// tryReserve returns a reservation, or nil if the memory is not available now.
func (r *responseBudget) tryReserve(caller string, size int) *reservation {
	res := r.newReservation(caller, size)
	if !res.quota.TryAcquire(size) {
		res.drop()
		return nil
	}
	return res
}

// reserve waits for a reservation. The caller must hold no payload or reservation while it waits.
func (r *responseBudget) reserve(ctx context.Context, caller string, size int) (*reservation, error) {
	res := r.newReservation(caller, size)
	if res.quota.Acquire(ctx, size) != nil {
		res.drop()
		return nil, &statusError{http.StatusServiceUnavailable,
			fmt.Errorf("no memory for a response of %d KiB while others are being sent: try again, here or at another node",
				size>>10)}
	}
	return res, nil
}

// release frees the reservation. It is a no-op on nil.
func (res *reservation) release() {
	if res != nil {
		res.quota.Release(res.size)
		res.drop()
	}
}
