package session

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// slowRouter applies commands to a state machine. It holds back the first write until the test
// releases it, and then may lose it.
type slowRouter struct {
	t    *testing.T
	m    machine
	gate chan struct{} // closed to release the first write
	lose bool          // lose the first write before it is applied

	mu   sync.Mutex
	last uint64 // last log index
	seen bool   // the first write has arrived
}

func (r *slowRouter) leaderChanged() <-chan struct{} { return nil }

func (r *slowRouter) send(_ context.Context, cmd []byte) (command.Result, error) {
	if r.first(cmd) {
		<-r.gate
		if r.lose {
			return command.Result{}, errLost
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	return r.m.result(r.t, r.last, cmd), nil
}

func (r *slowRouter) first(cmd []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, _ := command.Decode(cmd)
	first := c.Kind == command.KindWrite && !r.seen
	r.seen = r.seen || first
	return first
}

// A write is delayed or lost while other writes overtake it. It is applied once and its caller gets
// the result, however many writes overtake it.
func TestDelayedWrite(t *testing.T) {
	for _, others := range []int{10, maxOvertaking - 1, maxOvertaking, maxOvertaking + 1, 2 * maxOvertaking} {
		for _, lose := range []bool{false, true} {
			m := freshMachine(t) // outside the synctest bubble, since goleveldb has goroutines
			bubble(t, func(t *testing.T) {
				ctx, end := context.WithCancelCause(context.Background())

				r := &slowRouter{t: t, m: m, gate: make(chan struct{}), lose: lose}
				p := newWriter(ctx, r, RetryPolicy{Wait: time.Millisecond})
				slow := make(chan error, 1)
				go func() {
					_, err := p.Write(ctx, NewWrite(ops(command.Op{Kind: command.OpAppend, Key: keyspace.Users.Name([]byte("slow/"))})))
					slow <- err
				}()
				synctest.Wait()

				passed := make(chan int, 1)
				go func() {
					for range others {
						if _, err := p.Write(ctx, NewWrite(command.Write{})); err != nil {
							t.Error(err)
						}
					}
					passed <- others
				}()
				time.Sleep(time.Minute) // fake time: let the other writes finish or block

				close(r.gate)
				if err := <-slow; err != nil {
					t.Errorf("%d others, lost %v: %v", others, lose, err)
				}
				<-passed

				end(errStopped)
				p.Close(errStopped)
			})
			if got := m.contents(t); len(got) != 1 || !strings.HasPrefix(got[0], "slow/") {
				t.Errorf("%d others, lost %v: the state is %q, want one key under slow/", others, lose, got)
			}
		}
	}
}

// Waiting for an earlier write is not an attempt, and uses up no retries.
func TestDelayedWriteUsesNoRetries(t *testing.T) {
	m := freshMachine(t)
	bubble(t, func(t *testing.T) {
		ctx, end := context.WithCancelCause(context.Background())
		r := &slowRouter{t: t, m: m, gate: make(chan struct{})}
		p := newWriter(ctx, r, RetryPolicy{Wait: time.Millisecond, Count: 1})
		done := make(chan error, 2*maxOvertaking)
		write := func() {
			go func() {
				_, err := p.Write(ctx, NewWrite(command.Write{}))
				done <- err
			}()
			synctest.Wait()
		}

		for range cap(done) {
			write()
		}
		time.Sleep(time.Hour) // fake time
		if pending := cap(done) - len(done); pending == 0 {
			t.Error("nothing is held up")
		}

		begin := time.Now()
		close(r.gate)
		synctest.Wait()
		if passed := time.Since(begin); passed != 0 || len(done) != cap(done) {
			t.Errorf("%d of %d go on after %v, want all at once", len(done), cap(done), passed)
		}
		for range len(done) {
			require.NoError(t, <-done)
		}

		end(errStopped)
		p.Close(errStopped)
	})
}
