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

// responseBudget limits the memory for what answers send. A quarter of it is for answers up to 64 KiB, which do not wait for larger ones.
//
// Each request reads with the rights of its caller. Those that have read the same keep one copy of it. A request that finds no room keeps
// nothing: it waits until there is some, and reads again.
//
// One caller may have a quarter of it, or one value, so that a client which takes many answers slowly leaves room for others. What several
// callers share counts for the first one. [localCaller] has no such quota.
type responseBudget struct {
	memory *budget.Memory

	mu       sync.Mutex
	payloads map[payloadKey]*payload // guarded by mu

	quotaMu sync.Mutex
	quotas  map[string]*callerQuota // by caller; guarded by sharing
}

// largeValue is the largest size that a value has by default.
const largeValue = 8 << 20

func newResponseBudget(bytes int64) *responseBudget {
	return &responseBudget{memory: budget.NewMemory(bytes, max(bytes/4, largeValue)), payloads: map[payloadKey]*payload{}, quotas: map[string]*callerQuota{}}
}

// payloadKey is equal for answers that send the same, unless Options.DB returns several databases.
type payloadKey struct {
	prefix, first string // the keys that were asked for, and the first one that is sent
	version       uint64
}

// payload is what one or several answers send. It does not change while they do.
type payload struct {
	changes     []skiff.Change
	key         payloadKey
	reservation *reservation // nil if it is too small to be counted
	refs        int          // guarded by room.mu
}

// uncounted is the size of what costs no more than the request itself.
const uncounted = 4 << 10

// acquire returns the one copy of changes that answers share, or nil if there is no room for them. It takes over the reserved space, which may
// be nil. The caller calls leave when its answer is sent. who is called only if the changes count, since
// it can cost a round trip.
func (r *responseBudget) acquire(who func() string, about payloadKey, changes []skiff.Change, reserved *reservation) *payload {
	size := sizeOf(changes)
	if size <= uncounted {
		reserved.release()
		return &payload{changes: changes}
	}
	caller := who()
	r.mu.Lock()
	s := r.payloads[about]
	if s == nil {
		defer r.mu.Unlock()
		if s = r.add(caller, changes, size, reserved); s != nil {
			s.key, r.payloads[about] = about, s
		}
		return s
	}
	s.refs++
	r.mu.Unlock()
	if slices.EqualFunc(s.changes, changes, sameChange) {
		reserved.release()
		return s
	}
	r.release(s)
	return r.add(caller, changes, size, reserved)
}

func (r *responseBudget) add(caller string, changes []skiff.Change, size int, reserved *reservation) *payload {
	if reserved == nil || reserved.size != size { // the value has changed meanwhile
		reserved.release()
		reserved = r.tryReserve(caller, size)
	}
	if reserved == nil {
		return nil
	}
	return &payload{changes: changes, reservation: reserved, refs: 1}
}

// addRefs is for more answers that send s. Each of them calls leave.
func (r *responseBudget) addRefs(s *payload, more int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.refs += more
}

// release releases what no answer sends any more.
func (r *responseBudget) release(s *payload) {
	if s.reservation == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.refs--; s.refs > 0 {
		return
	}
	if r.payloads[s.key] == s {
		delete(r.payloads, s.key)
	}
	s.changes = nil
	s.reservation.release()
}

func sameChange(a, b skiff.Change) bool {
	return a.Version == b.Version && a.Deleted == b.Deleted && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

func sizeOf(changes []skiff.Change) (n int) {
	for _, c := range changes {
		n += len(c.Key) + len(c.Value) + 128
	}
	return n
}

// callerQuota is what a caller may have of a room.
type callerQuota struct {
	*budget.MemoryShare
	reservations int // guarded by room.quotaMu
}

// reservation is a part of a room. Nobody who has one waits for another, since both can be of one share.
type reservation struct {
	owner  *responseBudget
	caller string
	quota  *callerQuota
	size   int
}

// newReservation returns a space that is not acquired yet.
func (r *responseBudget) newReservation(caller string, size int) *reservation {
	r.quotaMu.Lock()
	defer r.quotaMu.Unlock()
	s := r.quotas[caller]
	if s == nil {
		s = &callerQuota{MemoryShare: r.memory.NewShare()}
		if caller != localCaller { // each of its spaces has a share of its own
			r.quotas[caller] = s
		}
	}
	s.reservations++
	return &reservation{r, caller, s, size}
}

// drop forgets a space that is not acquired.
func (s *reservation) drop() {
	s.owner.quotaMu.Lock()
	defer s.owner.quotaMu.Unlock()
	if s.quota.reservations--; s.quota.reservations == 0 {
		delete(s.owner.quotas, s.caller)
	}
}

// tryReserve returns a space if there is one.
func (r *responseBudget) tryReserve(caller string, size int) *reservation {
	s := r.newReservation(caller, size)
	if !s.quota.TryAcquire(size) {
		s.drop()
		return nil
	}
	return s
}

// reserve waits for a space. Meanwhile the caller keeps nothing.
func (r *responseBudget) reserve(ctx context.Context, caller string, size int) (*reservation, error) {
	s := r.newReservation(caller, size)
	if s.quota.Acquire(ctx, size) != nil {
		s.drop()
		return nil, &statusError{http.StatusServiceUnavailable, fmt.Errorf("no memory for an answer of %d KiB while others are sent: try again, here or at another node", size>>10)}
	}
	return s, nil
}

// release may be called for nil.
func (s *reservation) release() {
	if s != nil {
		s.quota.Release(s.size)
		s.drop()
	}
}
