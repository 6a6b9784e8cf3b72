package session

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// chaos is a faulty router in front of a state machine. It loses requests and replies, delays and
// duplicates commands, lets sessions expire, and closes sessions as a leader does.
type chaos struct {
	t *testing.T

	mu      sync.Mutex
	r       *rand.Rand
	m       machine
	index   uint64
	late    [][]byte       // delayed commands, which may arrive at any time
	applied map[string]int // how often each key was written
	version map[string]uint64
}

// newChaos returns a router for a machine from orderedMachine.
func newChaos(t *testing.T, m machine, seed uint64) *chaos {
	return &chaos{
		t:       t,
		r:       rand.New(rand.NewPCG(seed, 1)),
		m:       m,
		index:   1,
		applied: map[string]int{},
		version: map[string]uint64{},
	}
}

// apply adds a command to the log. The caller holds mu.
func (c *chaos) apply(cmd []byte) command.Result {
	c.index++
	result := c.m.result(c.t, c.index, cmd)
	decoded, err := command.Decode(cmd)
	require.NoError(c.t, err)
	for _, w := range decoded.Writes {
		key := w.Ops[0].Key
		if _, version, err := c.m.Store().Get(key, nil); err == nil && version == c.index {
			c.applied[string(keyspace.Users.Key(key))]++
			c.version[string(keyspace.Users.Key(key))] = version
		}
	}
	return result
}

// deliver applies n delayed commands. The caller holds mu.
func (c *chaos) deliver(n int) {
	for range min(n, len(c.late)) {
		i := c.r.IntN(len(c.late))
		cmd := c.late[i]
		c.late = slices.Delete(c.late, i, i+1)
		c.apply(cmd)
	}
}

func (c *chaos) leaderChanged() <-chan struct{} { return nil }

func (c *chaos) send(ctx context.Context, cmd []byte) (command.Result, error) {
	cmd = slices.Clone(cmd)
	c.mu.Lock()
	before, after, fate := c.r.IntN(1000), c.r.IntN(1000), c.r.IntN(12)
	c.mu.Unlock()
	c.sleep(ctx, before)
	result, err := c.reach(cmd, fate)
	c.sleep(ctx, after)
	if err == nil && ctx.Err() != nil {
		return command.Result{}, context.Cause(ctx)
	}
	return result, err
}

func (c *chaos) sleep(ctx context.Context, ms int) {
	select {
	case <-time.After(time.Duration(ms) * time.Millisecond):
	case <-ctx.Done():
	}
}

func (c *chaos) reach(cmd []byte, fate int) (command.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deliver(c.r.IntN(2))
	switch fate {
	case 0, 1:
		return command.Result{}, errNotLeader
	case 2:
		return command.Result{}, errLost // the request is lost
	case 3:
		c.apply(cmd)
		return command.Result{}, errLost // the reply is lost
	case 4, 5:
		c.late = append(c.late, cmd)
		return command.Result{}, errLost
	case 6:
		c.late = append(c.late, cmd) // a duplicate arrives later
		return c.apply(cmd), nil
	case 7:
		switch c.r.IntN(16) {
		case 0:
			c.forgetSessions()
		case 1, 2:
			c.endSessions()
		}
	}
	return c.apply(cmd), nil
}

// forgetSessions skips so many entries that all sessions expire.
func (c *chaos) forgetSessions() { c.index += statemachine.SessionLife + 1 }

// endSessions closes all sessions, even if their writers have commands in flight.
func (c *chaos) endSessions() {
	for _, end := range c.m.CloseIdleCommands(c.index, 0, statemachine.MaxSessions) {
		c.apply(end)
	}
}

// Under any faults of requests and replies, a write that returns nil was applied exactly once, at
// the returned version. A write that returns ErrNotApplied is never applied. A write with an
// unknown outcome is applied at most once.
func TestAtMostOnce(t *testing.T) {
	testmode.OnlyFull(t)

	kinds := map[string]int{}
	for seed := range uint64(60) {
		m := orderedMachine(t) // outside the synctest bubble, since goleveldb has goroutines
		bubble(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			c := newChaos(t, m, seed)
			ctx, end := context.WithCancelCause(context.Background())
			p := newWriter(ctx, c, RetryPolicy{Wait: 50 * time.Millisecond})

			outcomes := map[string]result{}
			var mu sync.Mutex
			var wg sync.WaitGroup
			for i := range 60 {
				key := fmt.Sprintf("key-%02d", i)
				w := ops(putOp(key, ""))
				if i%5 == 0 { // a condition that always fails
					w.Conditions = []command.Condition{versionIs(key, 1)}
				}

				start := time.Duration(r.IntN(20000)) * time.Millisecond
				timeout := time.Duration(r.IntN(10000)) * time.Millisecond
				wg.Go(func() {
					time.Sleep(start)
					ctx, cancel := context.WithTimeout(ctx, timeout)
					defer cancel()
					r, err := p.Write(ctx, NewWrite(w))
					mu.Lock()
					defer mu.Unlock()
					outcomes[key] = result{r, err}
				})
			}

			if seed%2 == 0 {
				time.Sleep(15 * time.Second)
				end(errStopped)
				p.Close(errStopped)
			}
			wg.Wait()
			end(errStopped)
			p.Close(errStopped)

			resolveAll(t, c, outcomes, kinds)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.deliver(len(c.late))

			for key, o := range outcomes {
				times := c.applied[key]
				var ok bool
				switch {
				case o.err == nil:
					kinds["applied"]++
					ok = times == 1 && o.receipt.Version == c.version[key]
				case errors.Is(o.err, errs.ErrUnknownOutcome):
					kinds[fmt.Sprintf("unknown, applied %d times", times)]++
					ok = times <= 1 && !errors.Is(o.err, errs.ErrNotApplied)
				case errors.Is(o.err, errs.ErrNotApplied), errors.Is(o.err, errs.ErrConflict):
					kinds[fmt.Sprintf("conflict %v", errors.Is(o.err, errs.ErrConflict))]++
					ok = times == 0
				}
				if !ok {
					t.Errorf("seed %d: %s got %d, %v, and was applied %d times, at %d at last",
						seed, key, o.receipt.Version, o.err, times, c.version[key])
				}
			}
		})
	}

	// The kinds are: applied; unknown, applied 0 or 1 times; not applied, with or without a conflict;
	// and the four results of resolveAll.
	if len(kinds) != 9 {
		t.Errorf("got %d kinds of outcomes, want all 9: %v", len(kinds), kinds)
	}
	t.Log(kinds)
}

// resolveAll uses a second writer to resolve each unknown outcome, or to retry the write with its
// token, and stores the results. Outcomes in expired sessions stay unknown.
func resolveAll(t *testing.T, c *chaos, outcomes map[string]result, kinds map[string]int) {
	ctx, end := context.WithCancelCause(context.Background())
	defer end(nil)
	p := newWriter(ctx, c, RetryPolicy{Wait: 50 * time.Millisecond})
	defer p.Close(errStopped)
	for i, key := range slices.Sorted(maps.Keys(outcomes)) {
		token := TokenOf(outcomes[key].err)
		if token == "" {
			continue
		}
		ask := p.Resolve
		if i%2 == 0 {
			ask = func(ctx context.Context, token Token) (Receipt, error) {
				return p.retryWithToken(ctx, token, command.EncodeWrite(ops(putOp(key, ""))))
			}
		}
		r, err := ask(ctx, token)
		switch {
		case errors.Is(err, errs.ErrSessionExpired):
			kinds["resolved: expired"]++
			continue
		case errors.Is(err, errs.ErrUnknownOutcome):
			t.Errorf("%s: %v, want a known outcome", key, err)
		case errors.Is(err, errs.ErrNotApplied):
			kinds["resolved: not applied"]++
		case errors.Is(err, errs.ErrConflict):
			kinds["resolved: rejected"]++
		default:
			kinds["resolved: applied"]++
		}
		outcomes[key] = result{r, err}
	}
}
