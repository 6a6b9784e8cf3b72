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
	opening int
	ids     []uint64
}

// Begin reserves a slot for a new session, or returns ErrTooManyWriters. The caller must call done
// with the session's ID, or with 0 if no session was opened. exists reports whether the state
// machine still has a session; the slots of other sessions are freed.
func (o *ConnQuota) Begin(exists func(id uint64) bool) (done func(id uint64), err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ids = slices.DeleteFunc(o.ids, func(id uint64) bool { return !exists(id) })
	if o.opening+len(o.ids) >= MaxOpened {
		return nil, fmt.Errorf("%w: this client has %d sessions", errs.ErrTooManyWriters, MaxOpened)
	}
	o.opening++
	return func(id uint64) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.opening--
		if id != 0 {
			o.ids = append(o.ids, id)
		}
	}, nil
}
