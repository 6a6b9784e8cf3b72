// Package snapshot sends and receives Raft snapshots, for followers that need entries which the log
// no longer has.
//
// The goleveldb on disk is the state machine, so a snapshot copies nothing. It is a marker in the
// state, written with a sync ([storage.Store.Mark]): up to its position, the state is durable, and
// the log may be truncated. Data is copied only in a snapshot transfer:
//
//  1. The leader opens a view of its current state ([Transfers.Open]).
//  2. It streams the view to the follower ([Outgoing.Send]).
//  3. The follower imports it into a new state beside its own, verifies and syncs it, and
//     replies with a token ([Transfers.Receive]).
//  4. raft sends that token from the leader to the follower's state machine, which makes the
//     new state the current one ([Transfers.Restore]).
//
// Invariants:
//
//   - A received state is used only after Restore has made it the current one, in one atomic step.
//     After an earlier crash, the node has the old state, and the next start removes the other.
//   - A node receives one state at a time, and keeps only the latest.
//   - The entries that a follower needs after the state stay in the sender's log, see
//     [Outgoing.TakeHold].
package snapshot

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"golang.org/x/time/rate"

	"sync/atomic"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// StallTimeout is how long a transfer may make no progress.
const StallTimeout = 30 * time.Second

// Config is what [Transfers] need.
type Config struct {
	Machine *statemachine.Machine // whose state is sent and replaced
	Log     *raftlog.Log
	Root    storage.Root // of the machine's state

	StateOptions *opt.Options // for states that are received; may be nil
	ChunkSize    int          // of the chunks that a state is sent in, in bytes
	Rate         int64        // bytes per second for all that is sent, at least [MinRate]

	// OnProgress is called about once for each MiB of a transfer, on its goroutine. It may be nil.
	OnProgress func(Transfer)
}

// Transfers sends and receives states for one node. All methods are safe for concurrent use,
// except that Restore must not be called while the machine applies entries.
type Transfers struct {
	config  Config
	limiter *rate.Limiter
	full    lastFull
	exports atomic.Int32 // calls of Serve

	mu       sync.Mutex
	received *receivedState   // the latest, until it is restored
	incoming *reception       // the latest, which may have ended
	running  []*Transfer      // in the order in which they began
	retired  []*storage.Store // replaced, and perhaps still read from

	removals sync.WaitGroup // of retired states; grows under mu, while raft runs
}

// receivedState is a state that was received and is not current yet.
type receivedState struct {
	token  string
	store  *storage.Store
	name   string
	from   string // the node that sent it
	marker storage.Marker
}

// New returns transfers that are ready for use. [Transfers.Close] ends them.
func New(c Config) *Transfers {
	if c.OnProgress == nil {
		c.OnProgress = func(Transfer) {}
	}
	// The sender pauses to read each chunk, and the receiver to sync each table. A burst of 1/8 s lets
	// a transfer make up for those pauses.
	burst := int(min(max(c.Rate/8, MinRate), math.MaxInt32))
	return &Transfers{config: c, limiter: rate.NewLimiter(rate.Limit(c.Rate), burst)}
}

// Close removes a received state that was not restored, and closes those that were replaced, which
// ends views of them. All calls of Receive and Restore must have returned.
func (t *Transfers) Close() error {
	errs := []error{t.keep(nil)}
	t.removals.Wait()
	for _, old := range t.retired {
		errs = append(errs, old.Close())
	}
	return errors.Join(errs...)
}

// keep stores a received state, and removes the one before.
func (t *Transfers) keep(next *receivedState) error {
	t.mu.Lock()
	old := t.received
	t.received = next
	t.mu.Unlock()
	if old == nil {
		return nil
	}
	return old.store.Retire()
}

// take returns the received state with a token.
func (t *Transfers) take(token string) (*receivedState, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := t.received
	if next == nil || next.token != token {
		return nil, errors.New("no received snapshot has this token; the leader will send it again")
	}
	t.received = nil
	return next, nil
}

// Restored is a received state that is now the current one.
type Restored struct {
	Peer  string // the node that sent it
	Index uint64 // the last log entry in it
}

// Restore makes the received state with a token that of the machine. After an error the machine
// still has the old state, or has failed.
func (t *Transfers) Restore(token string) (Restored, error) {
	next, err := t.take(token)
	if err != nil {
		return Restored{}, err
	}
	if err := t.config.Machine.CheckSuccessor(next.store); err != nil {
		t.config.Machine.Fail(err)
		return Restored{}, errors.Join(err, next.store.Retire())
	}
	if applied := t.config.Machine.Applied(); next.marker.Applied < applied {
		return Restored{}, errors.Join(
			fmt.Errorf("the received snapshot is at log index %d, and the state already at %d", next.marker.Applied, applied),
			next.store.Retire())
	}
	if err := t.config.Root.SetCurrent(next.name); err != nil {
		// Either of the two may be the current one. The next start reads which.
		return Restored{}, errors.Join(err, next.store.Close())
	}
	old := t.config.Machine.Store()
	if err := t.adopt(next); err != nil {
		// On disk the new state is current; the machine may have the old one.
		t.config.Machine.Fail(err)
		unused := next.store
		if t.config.Machine.Store() == unused {
			unused = old
		}
		return Restored{}, errors.Join(err, unused.Close())
	}
	// From here on there must be no error: raft would not use the new state, but the log already
	// relies on it.
	t.retire(old)
	return Restored{Peer: next.from, Index: next.marker.Index}, nil
}

// adopt gives the machine a received state, and then adapts the log to it.
func (t *Transfers) adopt(next *receivedState) error {
	if err := t.config.Machine.Replace(next.store); err != nil {
		return err
	}
	return t.config.Log.Settle(raftlog.Position(next.marker.Position), true)
}

// retire removes a state that was replaced, in the background: it can be large.
func (t *Transfers) retire(old *storage.Store) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retired = append(slices.DeleteFunc(t.retired, (*storage.Store).Closed), old)
	t.removals.Go(func() {
		_ = old.Retire() // the next start removes what is left
	})
}
