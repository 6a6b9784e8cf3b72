package main

import (
	"context"
	"errors"
	"sync"
	"time"
)

// loadAttemptTimeout is the time after which a client of the load repeats a write, in all systems.
// etcd takes 7 s to fail a write that it has forwarded to a dead leader. With a long timeout, the
// gap in the load would measure that wait. This one is a tenth of etcd's election timeout.
const loadAttemptTimeout = 100 * time.Millisecond

// load is a set of clients that write keys in a closed loop, each over its own connection. They
// retry failed writes.
type load struct {
	end  context.CancelFunc
	done sync.WaitGroup

	mu      sync.Mutex
	changed *sync.Cond  // signaled on an acknowledgement, or when a client exits
	begun   []time.Time // start time of each client's latest acknowledged write
	over    bool        // a client has exited
	latest  time.Time   // time of the latest acknowledgement
	gap     time.Duration
	longest time.Duration
}

func startLoad(g *group, clients int) (*load, error) {
	ctx, cancel := memberContext()
	l := &load{end: cancel, begun: make([]time.Time, clients), latest: time.Now()}
	l.changed = sync.NewCond(&l.mu)
	for i := range clients {
		c, err := g.dial()
		if err != nil {
			l.stop()
			return nil, err
		}
		l.done.Go(func() {
			defer func() { _ = c.close() }() // only its writes matter
			l.run(ctx, c, i)
		})
	}
	return l, nil
}

// run runs one client until ctx is done.
func (l *load) run(ctx context.Context, c groupClient, i int) {
	value := make([]byte, fillValue)
	for n := 0; ; n++ {
		begun := time.Now()
		if c.putUntil(ctx, loadAttemptTimeout, fillKey(n*len(l.begun)+i), value) != nil {
			break
		}
		l.count(i, begun)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	l.changed.Broadcast()
}

func (l *load) count(i int, begun time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.gap = max(l.gap, now.Sub(l.latest))
	l.longest = max(l.longest, now.Sub(begun))
	l.latest, l.begun[i] = now, begun
	l.changed.Broadcast()
}

// resetTimes forgets the gaps and the slow writes so far, such as those while the clients connected.
func (l *load) resetTimes() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gap, l.longest = 0, 0
}

// awaitEach waits until each client has an acknowledgement for a write that started after the given
// time.
func (l *load) awaitEach(after time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.begun {
		for !l.begun[i].After(after) {
			if l.over {
				return errors.New("the load does not recover")
			}
			l.changed.Wait()
		}
	}
	return nil
}

// stop stops the clients. It returns the longest time without any acknowledgement, and the longest
// time that a client waited for a write.
func (l *load) stop() (gap, longest time.Duration) {
	l.end()
	l.done.Wait()
	return l.gap, l.longest
}
