package membership

import (
	"errors"
	"sync"
	"time"
)

// Weakness temporarily keeps a node from becoming the leader. A weakened node may become a
// candidate, but sends no vote requests and accepts no leadership transfer. The restriction is
// lifted while the cluster has been leaderless for too long (see Check), because then no other node
// can be elected, for example if all nodes are weakened.
//
// The node still votes, and raft's timeouts stay unchanged. With a longer election timeout, the
// node would keep following a dead leader, and refuse to vote for a successor.
//
// The zero value is a node that is not weakened. Weakness is safe for concurrent use.
type Weakness struct {
	mu            sync.Mutex
	began         time.Time
	until         time.Time
	maxLeaderless time.Duration
	ended         chan struct{} // closed when the current period is canceled or replaced
}

var errWeakened = errors.New("this node is weakened, and will not become leader for a while")

// Begin weakens the node until the given time, replacing any earlier period. maxLeaderless is how
// long the node waits for the other nodes to elect a leader; see Check. The returned channel is
// closed when this period is canceled or replaced, but not when it expires.
func (w *Weakness) Begin(until time.Time, maxLeaderless time.Duration) (ended <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finish()
	w.began = time.Now()
	w.until = until
	w.maxLeaderless = maxLeaderless
	w.ended = make(chan struct{})
	return w.ended
}

// End cancels the period for which Begin returned ended. If ended is nil, End cancels any period.
func (w *Weakness) End(ended <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ended == nil || w.ended == ended {
		w.finish()
	}
}

// finish cancels the current period. The caller holds mu.
func (w *Weakness) finish() {
	w.until = time.Time{}
	if w.ended != nil {
		close(w.ended)
		w.ended = nil
	}
}

// Active reports whether the node is weakened.
func (w *Weakness) Active() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.until)
}

// Check returns an error if the node must not campaign. lastLeaderContact is when the node last
// received a request from a leader. A weakened node may campaign once maxLeaderless has passed
// since both that contact and Begin.
func (w *Weakness) Check(lastLeaderContact time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	leaderlessFor := min(time.Since(w.began), time.Since(lastLeaderContact))
	if time.Now().Before(w.until) && leaderlessFor < w.maxLeaderless {
		return errWeakened
	}
	return nil
}
