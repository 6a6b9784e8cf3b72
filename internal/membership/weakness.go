package membership

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Weakness temporarily keeps a node from becoming the leader. A weakened node may become a
// candidate, but sends no vote requests and accepts no leadership transfer. The restriction is
// lifted while the cluster has been leaderless for too long (see Check), because then no other node
// can be elected, for example if all nodes are weakened.
//
// The node still votes, and raft's timeouts stay unchanged. With a longer election timeout, the
// node would keep following a dead leader, and refuse to vote for a successor.
//
// A leader must be weakened before it hands over, and the handover can fail. So a caller that may
// fail uses TakeTurn, Prepare, and then Commit or Abort. That leaves an earlier period untouched
// until the call has succeeded.
//
// The zero value is a node that is not weakened. Weakness is safe for concurrent use.
type Weakness struct {
	mu       sync.Mutex
	current  period
	ended    chan struct{} // closed when the current period is canceled or replaced
	prepared period        // in effect beside the current one; see Prepare
	turn     chan struct{} // has an element while a caller has its turn
	cancels  uint64        // see Cancels
}

// period is a time during which a node is weakened. The zero value has expired.
type period struct {
	began         time.Time
	until         time.Time
	maxLeaderless time.Duration
}

func newPeriod(until time.Time, maxLeaderless time.Duration) period {
	return period{began: time.Now(), until: until, maxLeaderless: maxLeaderless}
}

func (p period) active() bool { return time.Now().Before(p.until) }

func (p period) blocksCampaign(lastLeaderContact time.Time) bool {
	leaderlessFor := min(time.Since(p.began), time.Since(lastLeaderContact))
	return p.active() && leaderlessFor < p.maxLeaderless
}

var errWeakened = errors.New("this node is weakened, and will not become leader for a while")

// Begin weakens the node until the given time, replacing any earlier period. maxLeaderless is how
// long the node waits for the other nodes to elect a leader; see Check. The returned channel is
// closed when this period is canceled or replaced, but not when it expires.
func (w *Weakness) Begin(until time.Time, maxLeaderless time.Duration) (ended <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.replace(newPeriod(until, maxLeaderless))
}

// TakeTurn blocks until no other caller has its turn, or ctx is done. Only the caller that has the
// turn may call Prepare, Commit and Abort. It must call release afterwards.
func (w *Weakness) TakeTurn(ctx context.Context) (release func(), err error) {
	w.mu.Lock()
	if w.turn == nil {
		w.turn = make(chan struct{}, 1)
	}
	turn := w.turn
	w.mu.Unlock()

	release = func() { <-turn }
	select {
	case turn <- struct{}{}: // a call that need not wait succeeds even if ctx is done
		return release, nil
	default:
	}

	select {
	case turn <- struct{}{}:
		return release, nil
	case <-ctx.Done():
		return nil, errs.ContextError(ctx)
	}
}

// Prepare weakens the node like Begin, but the current period stays in effect too.
func (w *Weakness) Prepare(until time.Time, maxLeaderless time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prepared = newPeriod(until, maxLeaderless)
}

// Commit replaces the current period by the prepared one, and returns a channel as Begin does. It
// returns false if Cancel was called since Prepare.
func (w *Weakness) Commit() (ended <-chan struct{}, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	prepared := w.prepared
	w.prepared = period{}
	if prepared.began.IsZero() {
		return nil, false
	}
	return w.replace(prepared), true
}

// Abort discards the prepared period.
func (w *Weakness) Abort() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prepared = period{}
}

// End cancels the period for which Begin or Commit returned ended, unless it has been replaced.
func (w *Weakness) End(ended <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended == ended {
		w.finish()
	}
}

// Cancel ends the weakening, including a prepared period. It needs no turn.
func (w *Weakness) Cancel() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cancels++
	w.prepared = period{}
	w.finish()
}

// Cancels counts the calls of Cancel, so that a caller notices one while it waits for its turn.
func (w *Weakness) Cancels() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cancels
}

// replace makes p the current period. The caller holds mu.
func (w *Weakness) replace(p period) (ended <-chan struct{}) {
	w.finish()
	w.current = p
	w.ended = make(chan struct{})
	return w.ended
}

// finish cancels the current period. The caller holds mu.
func (w *Weakness) finish() {
	w.current = period{}
	if w.ended != nil {
		close(w.ended)
		w.ended = nil
	}
}

// Active reports whether the node is weakened.
func (w *Weakness) Active() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current.active() || w.prepared.active()
}

// Check returns an error if the node must not campaign. lastLeaderContact is when the node last
// received a request from a leader. A weakened node may campaign once maxLeaderless has passed
// since both that contact and the start of the period.
func (w *Weakness) Check(lastLeaderContact time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current.blocksCampaign(lastLeaderContact) || w.prepared.blocksCampaign(lastLeaderContact) {
		return errWeakened
	}
	return nil
}
