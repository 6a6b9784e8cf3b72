package session

import (
	"fmt"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// MaxOpened limits the sessions of one client connection. A client needs one session, plus one more
// for each reply that is lost while it opens a session.
const MaxOpened = 16

// ConnQuota limits the sessions that are opened over one client connection, so that a single client
// cannot fill the cluster's session table. The zero value is ready to use. It is safe for
// concurrent use.
type ConnQuota struct {
	mu      sync.Mutex
	opening int      // number of sessions between Begin and done
	ids     []uint64 // sessions that were opened, and still existed at the last Begin
}

// Begin reserves a slot for a new session, or returns ErrTooManyWriters. The caller must call done
// with the session's ID, or with 0 if no session was opened. exists reports whether the state
// machine still has a session; Begin frees the slots of the sessions that are gone.
func (q *ConnQuota) Begin(exists func(id uint64) bool) (done func(id uint64), err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ids = slices.DeleteFunc(q.ids, func(id uint64) bool { return !exists(id) })
	if q.opening+len(q.ids) >= MaxOpened {
		return nil, fmt.Errorf("%w: this client has %d sessions", errs.ErrTooManyWriters, MaxOpened)
	}
	q.opening++
	return func(id uint64) {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.opening--
		if id != 0 {
			q.ids = append(q.ids, id)
		}
	}, nil
}
