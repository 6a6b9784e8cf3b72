package session

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// hasToken checks that the outcome is unknown, with the token for the given session and sequence
// number. It returns the token.
func (c *caller) hasToken(session, seq uint64) Token {
	c.t.Helper()
	select {
	case o := <-c.done:
		if want := c.token(session, seq); TokenOf(o.err) != want {
			c.t.Errorf("%s: %v, want the token %s", c.key, o.err, want)
		}
		return TokenOf(o.err)
	default:
		c.t.Fatalf("%s: has no outcome", c.key)
		return ""
	}
}

// keeps checks the kept spans that the attempt lists below its low-water mark.
func (a *attempt) keeps(spans ...command.Span) *attempt {
	a.t.Helper()
	if !slices.Equal(a.cmd.Kept, spans) {
		a.t.Errorf("%q keeps %v, want %v", a.keys(), a.cmd.Kept, spans)
	}
	return a
}

func numbers(first, count uint64) command.Span { return command.Span{First: first, Count: count} }

// A caller that stops waiting gets a token with its write's sequence number. The writer asks the
// cluster to retain the group's results, whatever happens to the group.
func TestUnreceivedResultsAreKept(t *testing.T) {
	for name, end := range map[string]func(p *writerTest, g inFlightGroup){
		"applied for the others":      func(p *writerTest, g inFlightGroup) { g.attempt.ok(9) },
		"given up by the others, too": func(p *writerTest, g inFlightGroup) { g.callers[0].leaves(); g.callers[2].leaves() },
		"without effect": func(p *writerTest, g inFlightGroup) {
			g.attempt.fail(errNotLeader)
			p.retries()
			p.nextWrite(7, 8, 1, "a", "c").keeps().ok(9) // the low-water mark still covers the span
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 0, func(p *writerTest) {
				g := p.grouped("a", "b", "c")
				g.callers[1].leaves()
				g.callers[1].hasToken(7, 6)
				end(p, g)

				for range maxInFlight - 1 { // finish the groups that grouped left in flight
					a := <-p.left
					a.ok(10)
				}

				d := p.write("d")
				p.next().keeps(numbers(5, 3)).ok(11)
				d.gets(11)
				p.write("e")
				p.next().keeps(numbers(5, 3)).ok(12)

				time.Sleep(resultRetention + time.Second) // no caller will ask any more
				p.write("f")
				p.next().keeps().ok(13)
			})
		})
	}
}

func TestReceivedResultsAreReleased(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		p.write("a")
		p.opens(7)
		p.nextWrite(7, 1, 1, "a").fail(errLost)
		p.retries()
		p.nextWrite(7, 1, 1, "a").ok(8)
		p.write("b")
		p.nextWrite(7, 2, 2, "b").keeps().ok(9)
	})
}

// The list of kept spans is bounded: the oldest span is dropped.
func TestKeptResultsAreBounded(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		p.write("open")
		p.opens(7)
		p.next().ok(8)
		var want []command.Span
		for seq := uint64(2); seq < command.MaxKept+10; seq++ {
			c := p.write("x")
			p.next()
			c.leaves()
			c.hasToken(7, seq)
			want = append(want, numbers(seq, 1))
		}
		p.write("last")
		p.next().keeps(want[len(want)-command.MaxKept:]...).ok(9)
	})
}

// A new session restarts the sequence numbers, and lists no kept spans of the old session.
func TestNewSessionKeepsNoResults(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		a := p.write("a")
		p.opens(7)
		p.nextWrite(7, 1, 1, "a")
		a.leaves()
		a.hasToken(7, 1)
		p.write("b")
		p.nextWrite(7, 2, 2, "b").keeps(numbers(1, 1)).noSession()
		p.retries()
		p.opens(8)
		p.nextWrite(8, 1, 1, "b").keeps().ok(9)
	})
}

// A write that was cancelled, or is too large for another node, only fails for its own caller.
func TestOneWriteOfGroupFails(t *testing.T) {
	t.Run("cancelled", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			g := p.grouped("a", "b", "c")
			g.attempt.replyWith(9,
				command.Outcome{Span: numbers(5, 1), Index: 9},
				command.Outcome{Span: numbers(6, 1), Index: 8, Status: command.StatusCancelled},
				command.Outcome{Span: numbers(7, 1), Index: 9, Rejected: []command.Rejection{{Write: 7}}})
			g.callers[0].gets(9)
			g.callers[1].gets(0, errs.ErrNotApplied, errCancelled)
			g.callers[2].gets(0, errs.ErrConflict, errs.ErrRejected)
		})
	})

	t.Run("forgotten", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			g := p.grouped("a", "b")
			g.attempt.replyWith(9,
				command.Outcome{Span: numbers(5, 1), Status: command.StatusForgotten},
				command.Outcome{Span: numbers(6, 1), Index: 9})
			g.callers[0].hasToken(7, 5)
			g.callers[1].gets(9)
		})
	})

	t.Run("too large", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			g := p.grouped("a", "b", "c")
			g.attempt.fail(errs.WithCause(errs.ErrTooLarge, errors.New("for this node")))
			p.next().ok(9)
			p.next().fail(errs.WithCause(errs.ErrTooLarge, errors.New("for this node")))
			p.next().ok(10)
			g.callers[0].gets(9)
			g.callers[1].gets(0, errs.ErrTooLarge, errs.ErrRejected)
			g.callers[2].gets(10)
		})
	})

	t.Run("and the answer is nonsense", func(t *testing.T) {
		inBubble(t, 0, func(p *writerTest) {
			g := p.grouped("a", "b")
			for _, nonsense := range [][]command.Outcome{
				nil,
				{{Span: numbers(5, 1)}},
				{{Span: numbers(4, 3)}},
				{{Span: numbers(5, 3)}},
				{{Span: numbers(5, 1)}, {Span: numbers(7, 1)}},
				{{Span: numbers(5, 1)}, {Span: numbers(6, 0)}, {Span: numbers(6, 1)}},
			} {
				g.attempt.replyWith(9, nonsense...)
				g.callers[0].waits()
				p.retries()
				g.attempt = p.nextWrite(7, 5, 1, "a", "b")
			}
			g.attempt.ok(9)
			g.callers[0].gets(9)
		})
	})
}

// Resolve retries its command until it has a reply. If Resolve gives up, its error carries the same
// token.
func TestResolveIsRetried(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		token := p.token(3, 9)
		ask := func() *caller {
			ctx, cancel := context.WithCancelCause(context.Background())
			c := &caller{p, "question", cancel, make(chan result, 1)}
			go func() {
				r, err := p.Resolve(ctx, token)
				c.done <- result{r, err}
			}()
			synctest.Wait()
			return c
		}

		asked := ask()
		for _, err := range []error{errLost, errNotLeader, errLost} {
			a := p.next()
			if a.cmd.Kind != command.KindResolve || a.cmd.Session != 3 || a.cmd.Seq != 9 {
				t.Fatalf("got %+v, want a resolve command for session 3, sequence number 9", a.cmd)
			}
			a.fail(err)
			p.retries()
		}
		p.next().ok(7)
		asked.gets(7)

		asked = ask()
		p.next().fail(errNotLeader)
		asked.leaves()
		if asked.hasToken(3, 9) != token {
			t.Error("another token")
		}

		asked = ask()
		p.next()
		p.end(errStopped)
		synctest.Wait()
		asked.hasToken(3, 9)
	})
}

// When there are too many kept spans, the spans whose callers already have their results are
// dropped first.
func TestUnknownResultsAreKeptLongest(t *testing.T) {
	ns := sequencer{session: 7}
	unknown, _ := ns.assign(1, 9)
	ns.retire(7, unknown, true, false)
	var latest command.Span
	for range 2 * command.MaxKept {
		latest, _ = ns.assign(1, 9)
		ns.retire(7, latest, true, true)
	}
	if _, kept := ns.retention(); len(kept) != command.MaxKept || kept[0] != unknown || kept[len(kept)-1] != latest {
		t.Errorf("kept %v, want %v and the latest", kept, unknown)
	}
	ns.forget(7, latest)
	if _, kept := ns.retention(); len(kept) != command.MaxKept-1 {
		t.Errorf("%d are kept after one was forgotten, want %d", len(kept), command.MaxKept-1)
	}
}

// At most MaxAhead writes and maxOvertaking groups get ahead of the oldest outstanding group,
// however large the gaps between their sequence numbers are.
func TestNumbersInFlightAreBounded(t *testing.T) {
	for name, size := range map[string]int{"small groups": 1, "large groups": command.MaxWrites} {
		ns := sequencer{session: 7}
		oldest, _ := ns.assign(size, 1<<30)
		var spans []command.Span
		for {
			span, ok := ns.assign(size, 1<<30)
			if !ok {
				break
			}
			spans = append(spans, span)
			ns.retire(7, span, false, false)
		}

		if want := min(maxOvertaking, command.MaxAhead/size-1); len(spans) != want {
			t.Errorf("%s: %d have passed, want %d", name, len(spans), want)
		}
		if low, _ := ns.retention(); low != 1 || oldest.First != 1+1<<30 {
			t.Errorf("%s: low mark %d before %v, want 1 before a span from %d", name, low, oldest, 1+1<<30)
		}

		ns.retire(7, oldest, false, false)
		if span, ok := ns.assign(size, 1<<30); !ok || span.First != spans[len(spans)-1].End()+1<<30 {
			t.Errorf("%s: after the oldest span was retired, got %v, %v, want a span from %d",
				name, span, ok, spans[len(spans)-1].End()+1<<30)
		}
	}
}
