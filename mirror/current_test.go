package mirror_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// sourceWrite is a write that the source has acknowledged.
type sourceWrite struct {
	version      uint64
	acknowledged time.Time
}

// appendWrite writes 10 kB to the source, and appends that write to writes.
func (p *pair) appendWrite(writes []sourceWrite) []sourceWrite {
	p.t.Helper()
	version, err := p.from.DB(0).PutIfAbsent(p.ctx, fmt.Append(nil, len(writes)), payload.Incompressible(10_000))
	require.NoError(p.t, err)
	return append(writes, sourceWrite{version, time.Now()})
}

// wantWritesBeforeCurrent fails the test if the copy lacks a write from before s.Current.
func (p *pair) wantWritesBeforeCurrent(s mirror.Status, writes []sourceWrite) {
	p.t.Helper()
	for _, w := range writes {
		if overstated := s.Current.Sub(w.acknowledged); w.version > s.Version && overstated > 0 {
			p.t.Fatalf("the copy lacks a write from %v before Current", overstated)
		}
	}
}

// A mirror whose link is slower than the writes falls behind, and its status shows how far.
func TestCurrentWithBacklog(t *testing.T) {
	run(t, 1, func(p *pair) {
		var status atomic.Pointer[mirror.Status]
		stop := p.start(mirror.Options{OnProgress: func(s mirror.Status) { status.Store(&s) }})
		defer stop()
		time.Sleep(3 * time.Second)
		p.from.SetLink(0, skifftest.Client, skifftest.Link{Bandwidth: 50_000})

		var writes []sourceWrite
		for range 200 { // 100 kB/s, for 20 s
			writes = p.appendWrite(writes)
			time.Sleep(100 * time.Millisecond)
			p.wantWritesBeforeCurrent(*status.Load(), writes)
		}
	})
}

// A mirror that resumes is not current before it has the writes that it has missed.
func TestCurrentAfterResuming(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		require.NoError(t, p.once(mirror.Options{}))
		writes := p.appendWrite(nil)
		time.Sleep(10 * time.Minute)

		p.from.SetLink(0, skifftest.Client, skifftest.Link{Bandwidth: 5000}) // 2 s for the write
		stop := p.start(mirror.Options{})
		defer stop()
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			statuses, err := mirror.Statuses(p.ctx, mirror.Cluster(p.target))
			require.NoError(t, err)
			p.wantWritesBeforeCurrent(statuses[0], writes)
		}
	})
}
