// Package snapshot sends and receives Raft snapshots, for followers that need entries that were
// compacted from the leader's log.
//
// The state store on disk is the state machine, so taking a snapshot copies nothing. It only writes
// a synced marker to the store ([storage.Store.Mark]): the store is durable up to the marker's
// position, and the log may be compacted up to there. Data is copied only in a snapshot transfer:
//  1. The leader opens a read view of its current state ([Transfers.Open]).
//  2. It streams the view to the follower ([Outgoing.Send]).
//  3. The follower imports the view into a second store, verifies and syncs it, and replies with a
//     token ([Transfers.Receive]).
//  4. raft sends that token from the leader to the follower's state machine, which makes the new
//     store the current store ([Transfers.Restore]).
//
// Invariants:
//   - A received store is used only after Restore has made it current, in one atomic step. After a
//     crash before that point, the node keeps the old store, and the next start removes the
//     received store.
//   - A node receives one state at a time, and keeps only the latest.
//   - The entries that the follower needs after the snapshot stay in the sender's log, see
//     [Outgoing.TakeHold].
package snapshot

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"golang.org/x/time/rate"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// StallTimeout is how long a transfer may make no progress.
const StallTimeout = 30 * time.Second

// Config configures [Transfers].
type Config struct {
	Machine *statemachine.Machine // whose state is sent and replaced
	Log     *raftlog.Log
	Root    storage.Root // the parent directory of the state stores

	StateOptions *opt.Options // for received stores; may be nil
	ChunkSize    int          // size of the stream's chunks, in bytes
	Rate         int64        // bytes per second across all outgoing transfers; at least [MinRate]

	// OnProgress is called about once for each MiB of a transfer, on its goroutine. It may be nil.
	OnProgress func(Transfer)
	// OnOutrun is called when the log drops entries that the receiver of a transfer still needs, at most
	// once per transfer. It must not block, and may be nil.
	OnOutrun func(peer string)
}

// Transfers sends and receives states for one node. All methods are safe for concurrent use,
// except that Restore must not be called while the machine applies entries.
type Transfers struct {
	config          Config
	limiter         *rate.Limiter
	fullDiskBackoff noSpaceBackoff
	exports         atomic.Int32 // running calls of Serve

	mu       sync.Mutex
	received *receivedState    // the latest received state, until it is restored
	incoming *incomingTransfer // the latest call of Receive, which may have returned
	running  []*Transfer       // oldest first
	retired  []*storage.Store  // replaced stores, which may still have open views

	removals sync.WaitGroup // removals of retired stores; added to under mu, while raft runs
}

// receivedState is a state that was received and is not current yet.
type receivedState struct {
	token  string // random; the leader names the state by it, see Restore
	store  *storage.Store
	name   string         // of the store in Config.Root
	from   string         // the node that sent it
	marker storage.Marker // its log position and Raft configuration
}

// New returns a Transfers that is ready for use. The caller must call [Transfers.Close].
func New(c Config) *Transfers {
	if c.OnProgress == nil {
		c.OnProgress = func(Transfer) {}
	}
	if c.OnOutrun == nil {
		c.OnOutrun = func(string) {}
	}

	// The sender pauses to read each chunk, and the receiver to sync each table. A burst of 1/8 s
	// lets a transfer make up for those pauses.
	burst := int(min(max(c.Rate/8, MinRate), math.MaxInt32))
	return &Transfers{config: c, limiter: rate.NewLimiter(rate.Limit(c.Rate), burst)}
}

// Close removes a received store that was not restored. It also closes the replaced stores, which
// invalidates their open views. All calls of Receive and Restore must have returned.
func (t *Transfers) Close() error {
	errs := []error{t.setReceived(nil)}
	t.removals.Wait()
	for _, old := range t.retired {
		errs = append(errs, old.Close())
	}
	return errors.Join(errs...)
}

// setReceived remembers a received state, or nil, and removes the previously received state.
func (t *Transfers) setReceived(next *receivedState) error {
	t.mu.Lock()
	old := t.received
	t.received = next
	t.mu.Unlock()

	if old == nil {
		return nil
	}
	return old.store.Retire() // closes the store and removes its directory
}

// takeReceived returns the received state if its token matches, and passes its ownership to the
// caller.
func (t *Transfers) takeReceived(token string) (*receivedState, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	next := t.received
	if next == nil || next.token != token {
		return nil, errors.New("no received snapshot has this token; the leader will send it again")
	}
	t.received = nil
	return next, nil
}

// Restored describes a received state that has become the current state.
type Restored struct {
	Peer  string // the node that sent it
	Index uint64 // the last log entry in it
}

// Restore switches the state machine to the received store that a token identifies. After an error,
// the machine either still uses the old store, or has failed.
func (t *Transfers) Restore(token string) (Restored, error) {
	next, err := t.takeReceived(token)
	if err != nil {
		return Restored{}, err
	}

	// A diverged history, or a feature level that this version lacks, is fatal for the node.
	if err := t.config.Machine.CheckSuccessor(next.store); err != nil {
		t.config.Machine.Fail(err)
		return Restored{}, errors.Join(err, next.store.Retire())
	}
	if applied := t.config.Machine.Applied(); next.marker.Applied < applied {
		return Restored{}, errors.Join(
			fmt.Errorf("the received snapshot is at log index %d, but this node has already applied index %d",
				next.marker.Applied, applied),
			next.store.Retire())
	}

	if err := t.config.Root.SetCurrent(next.name); err != nil {
		// Either store may be current on disk now, so keep both. The next start finds out which.
		return Restored{}, errors.Join(err, next.store.Close())
	}

	old := t.config.Machine.Store()
	if err := t.adopt(next); err != nil {
		// On disk the new store is current, but the machine may still use the old store.
		t.config.Machine.Fail(err)
		unused := next.store
		if t.config.Machine.Store() == unused {
			unused = old
		}
		return Restored{}, errors.Join(err, unused.Close())
	}

	// No error may be returned from here on: raft would ignore the new state, but the log already
	// relies on it.
	t.retire(old)
	return Restored{Peer: next.from, Index: next.marker.Index}, nil
}

// adopt switches the state machine to a received store, and then removes the log entries that
// conflict with it.
func (t *Transfers) adopt(next *receivedState) error {
	if err := t.config.Machine.Replace(next.store); err != nil {
		return err
	}
	const raftRunning = true
	return t.config.Log.ReconcileSnapshot(raftlog.Position(next.marker.Position), raftRunning)
}

// retire removes a replaced store in the background, because it can be large.
func (t *Transfers) retire(old *storage.Store) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retired = append(slices.DeleteFunc(t.retired, (*storage.Store).Closed), old)
	t.removals.Go(func() {
		_ = old.Retire() // the next start removes leftover files
	})
}
