package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

func TestLingerFor(t *testing.T) {
	const ms = time.Millisecond
	for roundTrip, want := range map[time.Duration]time.Duration{
		0:         maxLinger, // unknown
		14 * ms:   maxLinger,
		15 * ms:   ms,
		24 * ms:   ms,
		48 * ms:   2 * ms,
		120 * ms:  maxLinger,
		time.Hour: maxLinger,
	} {
		if got := lingerFor(roundTrip); got != want {
			t.Errorf("lingerFor(%v) = %v, want %v", roundTrip, got, want)
		}
	}
}

// A shorter linger must not use up maxGroups within a round trip, or writes would wait for a reply.
func TestShortLingerLeavesGroupsFree(t *testing.T) {
	for roundTrip := time.Duration(0); roundTrip < time.Second; roundTrip += 100 * time.Microsecond {
		if linger := lingerFor(roundTrip); linger < maxLinger && roundTrip/linger >= maxGroups {
			t.Fatalf("a round trip of %v takes %d groups, want fewer than %d", roundTrip, roundTrip/linger, maxGroups)
		}
	}
}

// lateTimer is a context whose timer has not run at its deadline, as in a process that is short of
// CPU time.
type lateTimer struct {
	context.Context
	deadline time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

// writeWithLateTimer is like write, with a deadline that the caller notices only in leaves.
func (p *writerTest) writeWithLateTimer(key string, timeout time.Duration) *caller {
	ctx, cancel := context.WithCancelCause(context.Background())
	c := &caller{p, key, cancel, make(chan result, 1)}
	go func() {
		r, err := p.Write(lateTimer{ctx, time.Now().Add(timeout)}, NewWrite(ops(putOp(key, ""))))
		c.done <- result{r, err}
	}()
	synctest.Wait()
	return c
}

// fillGroups opens a session, and puts as many groups in flight as the writer allows.
func (p *writerTest) fillGroups() (first *attempt) {
	p.write("first")
	p.opens(7)
	first = p.next()
	for range maxInFlight - 1 {
		p.write("further")
		p.next()
	}
	return first
}

func TestRegistrationOutlastsItsCaller(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		hurried := p.write("hurried")
		p.write("patient")
		hurried.leaves()
		hurried.gets(0, errs.ErrNotApplied, errCallerLeft)
		p.opens(7)
		p.nextWrite(7, 1, 1, "patient").ok(11)
	})
}

func TestWriteIsNotSentAfterItsDeadline(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		first := p.fillGroups()
		late := p.writeWithLateTimer("late", 10*time.Millisecond)
		p.writeWithLateTimer("in time", time.Second)
		time.Sleep(10 * time.Millisecond)
		first.ok(11)
		p.nextWrite(7, maxInFlight+1, 2, "in time")
		late.leaves()
		late.gets(0, errs.ErrNotApplied, errCallerLeft)
	})
}

// Callers that notice their deadlines late must not look patient, or the writer would stop skipping
// the writes that are about to expire.
func TestTimeoutEndsAtTheDeadline(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		first := p.fillGroups()
		gone := p.writeWithLateTimer("gone, with more than an eighth of the bytes", time.Second)
		time.Sleep(4100 * time.Millisecond)
		p.writeWithLateTimer("about to expire", time.Second)
		time.Sleep(900 * time.Millisecond)
		p.writeWithLateTimer("new", time.Second)
		gone.leaves()
		p.mu.Lock()
		next := p.waiting.Next().Value
		p.mu.Unlock()
		if waited := time.Since(next.request.QueuedAt); waited != 0 {
			t.Errorf("the next write has waited %v, want the new one", waited)
		}
		first.ok(11)
	})
}
