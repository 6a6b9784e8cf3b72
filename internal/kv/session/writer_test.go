package session

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestWaitingWritesAreGrouped(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		a := p.write("a")
		p.opens(7)
		first := p.nextWrite(7, 1, 1, "a")
		b, c, d := p.write("b"), p.write("c"), p.write("d")
		second, third, fourth := p.nextWrite(7, 2, 1, "b"), p.nextWrite(7, 3, 1, "c"), p.nextWrite(7, 4, 1, "d")
		var late []*caller
		for _, key := range []string{"e", "f", "g"} {
			late = append(late, p.write(key))
		}
		p.noAttempt() // enough groups are in flight

		second.ok(11)
		b.gets(11)
		fifth := p.nextWrite(7, 5, 1, "e", "f", "g")
		first.ok(12)
		third.ok(13)
		fifth.ok(14, 1)
		late[0].gets(14)
		late[1].gets(0, errs.ErrConflict)
		late[2].gets(14)
		h := p.write("h")
		p.nextWrite(7, 8, 4, "h").ok(15) // the groups before the fourth are retired
		fourth.ok(16)
		for caller, version := range map[*caller]uint64{a: 12, c: 13, d: 16, h: 15} {
			caller.gets(version)
		}
		p.noAttempt()
	})
}

// While groups are in flight, a further group is sent only if it has as many writes as they have
// together, or after maxLinger.
func TestGroupsWaitForWrites(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		p.linger = lingerFor
		p.write("a")
		p.opens(7)
		p.nextWrite(7, 1, 1, "a")
		p.write("b")
		p.nextWrite(7, 2, 1, "b")

		p.write("c")
		p.noAttempt()
		p.write("d")
		third := p.nextWrite(7, 3, 1, "c", "d")

		p.write("e")
		p.noAttempt()
		synctest.Sleep(maxLinger)
		p.nextWrite(7, 5, 1, "e")

		p.write("f")
		third.ok(11)
		p.noAttempt()
		if p.expectedWrites != 3 {
			t.Errorf("after a group of 2, beside a write that waits, %d writes are awaited, not 3", p.expectedWrites)
		}
		synctest.Sleep(maxLinger)
		p.nextWrite(7, 6, 1, "f")
	})
}

func TestGroupSizeIsBounded(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		p.write("a")
		p.opens(1)
		first := p.next()
		for range maxInFlight - 1 {
			p.write("b")
			p.next()
		}

		half := strings.Repeat("x", maxGroupBytes/2-100)
		callers := []*caller{p.write(half + "1"), p.write(half + "2"), p.write(half + "3"), p.write(half + half + half), p.write("small")}
		first.ok(5)
		for _, want := range []int{2, 1, 1, 1} {
			a := p.next()
			if len(a.keys()) != want {
				t.Errorf("a group of %d writes, want %d", len(a.keys()), want)
			}
			a.ok(6)
		}

		for _, c := range callers {
			c.gets(6)
		}
		p.end(errStopped)
	})
}

func TestWritesShareOneSession(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		callers := []*caller{p.write("a"), p.write("b"), p.write("c")}
		register := p.next()
		p.noAttempt()
		register.ok(9)
		for _, c := range callers {
			_ = c
			p.next().ok(10)
		}
		for _, c := range callers {
			c.gets(10)
		}
		p.noAttempt()
	})
}

func TestSessionIsOpenedAgainAfterFailure(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		a := p.write("a")
		p.next().fail(errLost) // it does not matter whether that session was opened
		p.noAttempt()
		p.retries()
		p.opens(9)
		p.nextWrite(9, 1, 1, "a").ok(10)
		a.gets(10)
	})
}

// A command that may be in the log is resent byte for byte, so it cannot be applied twice.
func TestRetriedCommandIsIdentical(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		a := p.write("a")
		p.opens(7)
		first := p.nextWrite(7, 1, 1, "a")
		first.fail(errLost)
		a.waits()
		for _, err := range []error{errNotLeader, errLost, errs.WithCause(errs.ErrUnknownOutcome, errLost), errNotLeader} {
			p.retries()
			again := p.next()
			if string(again.raw) != string(first.raw) {
				t.Fatalf("repeated as %x, was %x", again.raw, first.raw)
			}
			again.fail(err)
		}
		p.retries()
		p.next().ok(12)
		a.gets(12)
	})
}

// After a change of the leader, the next attempt follows at once.
func TestRetryAfterLeaderChange(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		begin := time.Now()
		a := p.write("a")
		p.opens(7)
		p.next().fail(errNotLeader)
		p.noAttempt()
		close(p.router.changed)
		synctest.Wait()
		p.nextWrite(7, 2, 2, "a").ok(8)
		a.gets(8)
		if passed := time.Since(begin); passed != 0 {
			t.Errorf("the retry came after %v, want 0", passed) // fake time, which advances only during a backoff
		}
	})
}

func TestCancelBeforeSend(t *testing.T) {
	t.Run("while it waits", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			p.write("a")
			p.opens(7)
			p.next()
			for range maxInFlight - 1 {
				p.write("x")
				p.next()
			}

			b, c := p.write("b"), p.write("c")
			b.leaves()
			b.gets(0, errs.ErrNotApplied, errCallerLeft)
			c.leaves()
			c.gets(0, errs.ErrNotApplied, errCallerLeft)

			p.end(errStopped)
			synctest.Wait()
			p.noAttempt()
		})
	})

	t.Run("while the session is opened", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a, b := p.write("a"), p.write("b")
			register := p.next()
			b.leaves()
			b.gets(0, errs.ErrNotApplied, errCallerLeft)
			register.ok(7)
			p.nextWrite(7, 1, 1, "a").ok(8)
			a.gets(8)
			p.noAttempt()
		})
	})

	t.Run("all of them while the session is opened", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			register := p.next()
			a.leaves()
			a.gets(0, errs.ErrNotApplied, errCallerLeft)
			synctest.Sleep(registerOutlasts)
			if register.ctx.Err() == nil {
				t.Error("the session is still being opened, although no caller waits")
			}

			b := p.write("b")
			p.opens(7)
			p.nextWrite(7, 1, 1, "b").ok(8)
			b.gets(8)
		})
	})

	t.Run("between attempts that had no effect", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			group := p.grouped("a", "b", "c")
			group.attempt.fail(errNotLeader)
			group.callers[1].leaves()
			group.callers[1].gets(0, errs.ErrNotApplied, errCallerLeft, errNoLeader)
			p.retries()
			p.nextWrite(7, 8, 1, "a", "c").ok(8, 1)
			group.callers[0].gets(8)
			group.callers[2].gets(0, errs.ErrConflict)
		})
	})
}

// inFlightGroup is a group of several writes in flight. Its sequence numbers start at 5.
type inFlightGroup struct {
	callers []*caller
	attempt *attempt
}

// grouped sends writes as one group. Three earlier groups stay in flight.
func (p *writerTest) grouped(keys ...string) inFlightGroup {
	p.t.Helper()
	p.write("1")
	p.opens(7)
	p.left <- p.nextWrite(7, 1, 1, "1")
	for seq := uint64(2); seq < maxInFlight; seq++ {
		p.write("x")
		p.left <- p.next()
	}
	last := p.write("last")
	a := p.next()
	var g inFlightGroup
	for _, key := range keys {
		g.callers = append(g.callers, p.write(key))
	}
	a.ok(2)
	last.gets(2)
	g.attempt = p.nextWrite(7, maxInFlight+1, 1, keys...)
	return g
}

// A caller that stops waiting after its write was sent gets ErrUnknownOutcome. The other callers in
// the group are not affected.
func TestCancelledCallerDoesNotAffectOthers(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		g := p.grouped("a", "b")
		g.callers[0].leaves()
		g.callers[0].gets(0, errs.ErrUnknownOutcome, errCallerLeft)
		g.callers[1].waits()
		if g.attempt.ctx.Err() != nil {
			t.Error("the attempt was canceled")
		}
		g.attempt.fail(errLost)
		p.retries()
		again := p.nextWrite(7, 5, 1, "a", "b") // it may be in the log, so it stays as it was
		if string(again.raw) != string(g.attempt.raw) {
			t.Error("the command was changed")
		}
		again.ok(9)
		g.callers[1].gets(9)
	})
}

// A caller stops waiting during an attempt that turns out to have no effect. Its write is not sent
// again, because the caller may no longer want it.
func TestNoRetryWithoutCaller(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		g := p.grouped("a", "b")
		g.callers[0].leaves()
		g.callers[0].gets(0, errs.ErrUnknownOutcome)
		g.attempt.fail(errNotLeader)
		p.retries()
		p.nextWrite(7, 7, 1, "b").ok(9)
		g.callers[1].gets(9)
	})
}

func TestAttemptWithoutCallersIsCancelled(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		g := p.grouped("a", "b")
		g.callers[0].leaves()
		if g.attempt.ctx.Err() != nil {
			t.Error("the attempt was canceled while a caller waits")
		}
		g.callers[1].leaves()
		g.callers[0].gets(0, errs.ErrUnknownOutcome)
		g.callers[1].gets(0, errs.ErrUnknownOutcome)
		if g.attempt.ctx.Err() == nil {
			t.Error("the attempt continues, although no caller waits")
		}
		p.retries()
		p.noAttempt()
		c := p.write("c") // the next write does not wait for the abandoned group
		p.nextWrite(7, 7, 1, "c").ok(9)
		c.gets(9)
	})
}

// An expired session is replaced. A command is resent in the new session only if it certainly was
// not applied in the old session.
func TestExpiredSession(t *testing.T) {
	t.Run("before the first attempt", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			p.nextWrite(7, 1, 1, "a").noSession()
			a.waits()
			p.retries()
			p.opens(8)
			p.nextWrite(8, 1, 1, "a").ok(9)
			a.gets(9)
		})
	})

	t.Run("after attempts that had no effect", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			p.nextWrite(7, 1, 1, "a").fail(errNotLeader)
			p.retries()
			p.nextWrite(7, 2, 2, "a").noSession()
			p.retries()
			p.opens(8)
			p.nextWrite(8, 1, 1, "a").ok(9)
			a.gets(9)
		})
	})

	t.Run("after an attempt that may have had an effect", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			p.nextWrite(7, 1, 1, "a").fail(errLost)
			p.retries()
			p.nextWrite(7, 1, 1, "a").noSession()
			a.gets(0, errs.ErrUnknownOutcome, errs.ErrSessionExpired)
			p.retries()
			p.noAttempt()

			b := p.write("b")
			p.opens(8)
			p.nextWrite(8, 1, 1, "b").ok(9)
			b.gets(9)
		})
	})

	t.Run("whose numbers alone are gone", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			p.nextWrite(7, 1, 1, "a").fail(errLost)
			p.retries()
			again := p.nextWrite(7, 1, 1, "a")
			again.replyWith(8, command.Outcome{Span: again.span(), Status: command.StatusForgotten})
			a.gets(0, errs.ErrUnknownOutcome, errs.ErrSessionExpired)

			b := p.write("b")
			p.opens(8)
			p.nextWrite(8, 1, 1, "b").ok(9)
			b.gets(9)
		})
	})

	t.Run("whose numbers another user of the session has invalidated", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			first := p.nextWrite(7, 1, 1, "a")
			first.replyWith(8, command.Outcome{Span: first.span(), Status: command.StatusForgotten})
			a.waits()
			p.retries()
			p.opens(9)
			p.nextWrite(9, 1, 1, "a").ok(10)
			a.gets(10)
		})
	})

	t.Run("for a command that may be in the log under it", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			a := p.write("a")
			p.opens(7)
			p.nextWrite(7, 1, 1, "a").fail(errLost)
			b := p.write("b")
			p.nextWrite(7, 2, 1, "b").noSession()
			p.retries()

			// b continues under a new session, a under the old one.
			var attempts []*attempt
			for range 2 {
				a := p.next()
				if a.cmd.Kind == command.KindRegister {
					a.ok(8)
					a = p.next()
				}
				attempts = append(attempts, a)
			}

			for _, at := range attempts {
				want := map[string]uint64{"a": 7, "b": 8}[at.keys()[0]]
				if at.cmd.Session != want {
					t.Errorf("%q goes on under session %d, want %d", at.keys(), at.cmd.Session, want)
				}
				at.ok(9)
			}
			a.gets(9)
			b.gets(9)
		})
	})
}

func TestRetryCount(t *testing.T) {
	for _, test := range []struct {
		name    string
		errs    []error
		numbers []uint64 // sequence number of each attempt
		want    error
	}{
		{"none had an effect", []error{errNotLeader, errNotLeader, errNotLeader}, []uint64{1, 2, 3}, errs.ErrNotApplied},
		{"the first may have had one", []error{errLost, errNotLeader, errNotLeader}, []uint64{1, 1, 1}, errs.ErrUnknownOutcome},
		{"the last may have had one", []error{errNotLeader, errNotLeader, errLost}, []uint64{1, 2, 3}, errs.ErrUnknownOutcome},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, len(test.errs)-1, func(p *writerTest) {
				a := p.write("a")
				p.opens(7)
				for i, err := range test.errs {
					if i > 0 {
						p.retries()
					}
					p.nextWrite(7, test.numbers[i], test.numbers[i], "a").fail(err)
				}
				a.gets(0, test.want, ErrRetriesUsedUp)
			})
		})
	}
}

func TestCloseFailsPendingWrites(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		g := p.grouped("sent")
		waiting := p.write("waits")
		p.noAttempt()
		closed := make(chan struct{})
		go func() { p.Close(errStopped); close(closed) }()
		synctest.Wait()
		waiting.gets(0, errs.ErrNotApplied, errStopped)
		g.callers[0].waits() // until the owner's context is canceled
		p.end(errStopped)
		<-closed
		synctest.Wait()
		g.callers[0].gets(0, errs.ErrUnknownOutcome, errStopped)
		p.write("late").gets(0, errs.ErrNotApplied, errStopped)
		p.noAttempt()
	})
}

func TestCanceledContextSendsNothing(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(errCallerLeft)
		if _, err := p.Write(ctx, NewWrite(command.Write{})); !errors.Is(err, errs.ErrNotApplied) || !errors.Is(err, errCallerLeft) {
			t.Errorf("got %v, want ErrNotApplied and errCallerLeft", err)
		}
		synctest.Wait()
		p.noAttempt()
	})
}

// The pause before a retry grows, up to a bound.
func TestRetriesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := RetryPolicy{Wait: 100 * time.Millisecond}
		for n, most := range []int{100, 200, 400, 800, 1600, 1600, 1600} {
			begin := time.Now()
			require.NoError(t, p.Pause(t.Context(), n, nil))
			if d, most := time.Since(begin), time.Duration(most)*time.Millisecond; d < most/2 || d > most {
				t.Errorf("repetition %d after %v, want between %v and %v", n, d, most/2, most)
			}
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errCallerLeft)
		if err := p.Pause(ctx, 0, nil); !errors.Is(err, errCallerLeft) {
			t.Errorf("after the context's end: %v, want errCallerLeft", err)
		}
		if err := (RetryPolicy{Wait: time.Second, Count: 3}).Pause(t.Context(), 3, nil); !errors.Is(err, ErrRetriesUsedUp) {
			t.Errorf("the fourth repetition of three: %v, want ErrRetriesUsedUp", err)
		}
	})
}

// If the session table is full, a write fails immediately.
func TestErrTooManyWriters(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		w := p.write("a")
		p.next().reply(command.Result{Index: 7, Status: command.StatusTooManySessions}, nil)
		w.gets(0, errs.ErrNotApplied, errs.ErrTooManyWriters)
		w = p.write("b")
		p.opens(8)
		p.next().ok(9)
		w.gets(9)
	})
}

// If a cluster also refuses each new session, the writer does not retry endlessly: each session
// counts as an attempt, with a pause before the next.
func TestSessionsAreAllRefused(t *testing.T) {
	inBubble(t, 2, func(p *writerTest) {
		a := p.write("a")
		for session := range uint64(3) {
			p.opens(7 + session)
			p.nextWrite(7+session, 1, 1, "a").noSession()
			p.noAttempt()
			p.retries()
		}
		a.gets(0, errs.ErrNotApplied, errs.ErrSessionExpired, ErrRetriesUsedUp)
		p.noAttempt()
	})
}

// A retry with a canceled context fails at once, and a client would blame a healthy node for that.
func TestNoRetryAfterCancellation(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errCallerLeft)
	woken := make(chan struct{})
	close(woken)
	for range 100 { // select chooses randomly among the cases that are ready
		if err := (RetryPolicy{Eager: true}).Pause(ctx, 0, nil); !errors.Is(err, errCallerLeft) {
			t.Fatalf("without a backoff: got %v, want %v", err, errCallerLeft)
		}
		if err := (RetryPolicy{Wait: time.Hour}).Pause(ctx, 0, woken); !errors.Is(err, errCallerLeft) {
			t.Fatalf("when woken: got %v, want %v", err, errCallerLeft)
		}
	}
}
