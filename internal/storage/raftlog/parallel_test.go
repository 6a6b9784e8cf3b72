package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// parallelTest is a parallelLog over a log that can be blocked.
type parallelTest struct {
	*parallelLog
	t       *testing.T
	below   *logtest.Slow
	leader  atomic.Bool
	failure atomic.Pointer[error]
}

func newParallelTest(t *testing.T) *parallelTest {
	p := &parallelTest{t: t, below: &logtest.Slow{LogStore: raft.NewInmemStore()}}
	p.parallelLog = newParallelLog(p.below, p.leader.Load, func() bool { return false }, func(err error) { p.failure.Store(&err) })
	p.leader.Store(true)
	return p
}

func entries(first, last, term uint64) []*raft.Log {
	return span{first, last, term}.Entries()
}

// waits reports whether do blocks until the log is unblocked.
func (p *parallelTest) waits(do func() error) (waited bool, err error) {
	p.t.Helper()
	done := make(chan error, 1)
	go func() { done <- do() }()
	synctest.Wait()
	select {
	case err := <-done:
		return false, err
	default:
	}
	p.below.Release(nil)
	return true, <-done
}

func (p *parallelTest) wantLast(want uint64) {
	p.t.Helper()
	if got, err := p.LastIndex(); err != nil || got != want {
		p.t.Errorf("the last entry is %d (%v), want %d", got, err, want)
	}
}

// This test checks which calls wait for the disk while entries 3 and 4 are still being written.
func TestParallelLogWaits(t *testing.T) {
	t.Parallel()
	get := func(index uint64) func(*parallelTest) error {
		return func(p *parallelTest) error {
			var entry raft.Log
			err := p.GetLog(index, &entry)
			if err == nil && entry.Index != index {
				err = fmt.Errorf("entry %d in the place of %d", entry.Index, index)
			}
			return err
		}
	}
	await := func(index uint64) func(*parallelTest) error {
		return func(p *parallelTest) error { return p.awaitStored(nil, index) }
	}
	store := func(logs ...*raft.Log) func(*parallelTest) error {
		return func(p *parallelTest) error { return p.StoreLogs(logs) }
	}
	voters := &raft.Log{Index: 5, Term: 1, Type: raft.LogConfiguration}
	ended := make(chan struct{})
	close(ended)

	for _, test := range []struct {
		name  string
		do    func(*parallelTest) error
		leads bool
		waits bool
		err   error
	}{
		{name: "a leader's entries", do: store(entries(5, 6, 1)...), leads: true},
		{name: "a configuration change", do: store(voters), leads: true, waits: true},
		{
			name:  "a configuration change after an entry",
			do:    store(entries(5, 5, 1)[0], &raft.Log{Index: 6, Term: 1, Type: raft.LogConfiguration}),
			leads: true,
			waits: true,
		},
		{name: "another leader's entries", do: store(entries(5, 6, 2)...), waits: true},
		{name: "await a stored entry", do: await(2), leads: true},
		{name: "await the first queued entry", do: await(3), leads: true, waits: true},
		{name: "await the last queued entry", do: await(4), leads: true, waits: true},
		{name: "a canceled wait", do: func(p *parallelTest) error { return p.awaitStored(ended, 4) }, leads: true, err: errWaitCanceled},
		{name: "a leader reads a stored entry", do: get(2), leads: true},
		{name: "a leader reads a queued entry", do: get(4), leads: true},
		{name: "a follower reads a stored entry", do: get(2)},
		{name: "a follower reads a queued entry", do: get(4), waits: true},
		{name: "an entry that is not there", do: get(5), err: raft.ErrLogNotFound},
		{name: "removing the end", do: func(p *parallelTest) error { return p.DeleteRange(2, 4) }, waits: true},
		{name: "removing the beginning", do: func(p *parallelTest) error { return p.DeleteRange(1, 1) }, leads: true, waits: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newParallelTest(t)
				require.NoError(t, p.StoreLogs(entries(1, 2, 1)))
				require.NoError(t, p.flush())

				p.below.Hold()
				require.NoError(t, p.StoreLogs(entries(3, 3, 1)))
				require.NoError(t, p.StoreLogs(entries(4, 4, 1)))
				p.wantLast(4)

				p.leader.Store(test.leads)
				waited, err := p.waits(func() error { return test.do(p) })
				if waited != test.waits || !errors.Is(err, test.err) {
					t.Errorf("it waits: %v, want %v; %v, want %v", waited, test.waits, err, test.err)
				}

				if !waited {
					p.below.Release(nil)
				}
				p.wg.Wait()
			})
		})
	}
}

// FirstIndex and LastIndex are correct for a log whose only entries are still being written to
// disk.
func TestParallelLogBoundsIncludeQueuedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newParallelTest(t)
		p.below.Hold()
		require.NoError(t, p.StoreLogs(entries(5, 7, 1)))
		want := func() {
			t.Helper()
			if first, err := p.FirstIndex(); err != nil || first != 5 {
				t.Errorf("the first entry is %d (%v), want 5", first, err)
			}
			p.wantLast(7)
		}
		want()
		p.below.Release(nil)
		p.wg.Wait()
		want()
	})
}

// StoreLogs blocks on a leader whose disk is far behind.
func TestParallelLogIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newParallelTest(t)
		p.below.Hold()
		large := func(index uint64) []*raft.Log {
			return []*raft.Log{{Index: index, Term: 1, Data: make([]byte, maxUnstored/2)}}
		}
		require.NoError(t, p.StoreLogs(large(1)))
		require.NoError(t, p.StoreLogs(large(2)))
		waited, err := p.waits(func() error { return p.StoreLogs(large(3)) })
		if !waited || err != nil {
			t.Errorf("it waits: %v; %v; want a wait and no error", waited, err)
		}
		p.wg.Wait()
		if p.bytes != 0 || len(p.unstored) != 0 {
			t.Errorf("%d entries of %d bytes are left, want none", len(p.unstored), p.bytes)
		}
	})
}

// If the disk fails after StoreLogs has returned, no call reports the entries as stored, and
// nothing is stored after them.
func TestParallelLogFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newParallelTest(t)
		require.NoError(t, p.StoreLogs(entries(1, 1, 1)))
		require.NoError(t, p.flush())

		p.below.Hold()
		require.NoError(t, p.StoreLogs(entries(2, 2, 1)))
		require.NoError(t, p.StoreLogs(entries(3, 3, 1)))
		waiting := make(chan error, 1)
		go func() { waiting <- p.awaitStored(nil, 2) }()
		synctest.Wait()

		p.below.Release(errBadDisk)
		p.wg.Wait()
		if failed := p.failure.Load(); failed == nil || !errors.Is(*failed, errBadDisk) {
			t.Errorf("the reported failure is %v, want errBadDisk", failed)
		}

		p.below.Hold() // any further write would hang the test
		for name, err := range map[string]error{
			"an earlier wait": <-waiting,
			"a later wait":    p.awaitStored(nil, 3),
			"more":            p.StoreLogs(entries(4, 4, 1)),
			"removing":        p.DeleteRange(1, 1),
		} {
			if !errors.Is(err, errBadDisk) {
				t.Errorf("%s: %v, want the disk's error", name, err)
			}
		}

		p.leader.Store(false)
		if err := p.StoreLogs(entries(2, 2, 2)); !errors.Is(err, errBadDisk) {
			t.Errorf("another leader's entries: %v, want the disk's error", err)
		}
		require.NoError(t, p.awaitStored(nil, 1))
	})
}

// In any order of operations, a crash loses no entry that others rely on: an entry that a follower
// has stored or read, or for which a leader has waited.
func TestParallelLogKeepsAcknowledgedEntries(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			p := &raftSimulator{
				parallelTest: newParallelTest(t),
				rnd:          rand.New(rand.NewPCG(seed, 0)),
				terms:        []uint64{0},
				promised:     map[uint64]uint64{},
			}
			for range 40 {
				p.step()
				synctest.Wait()
			}
			p.crash()
			if t.Failed() {
				t.Logf("seed %d", seed)
			}
			p.letGo()
			p.wg.Wait()
			p.waiting.Wait()
			p.wantLast(p.last())
		})
	}
}

// raftSimulator drives a log with random operations, as raft would.
type raftSimulator struct {
	*parallelTest
	rnd           *rand.Rand
	writesBlocked bool
	term          uint64
	terms         []uint64 // of the entries, by index
	waiting       sync.WaitGroup

	mu       sync.Mutex
	promised map[uint64]uint64 // terms of entries that were relied on, by index
}

func (p *raftSimulator) last() uint64 { return uint64(len(p.terms) - 1) }

func (p *raftSimulator) any() uint64 { return 1 + p.rnd.Uint64N(p.last()) }

func (p *raftSimulator) promise(index, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.promised[index] = term
}

func (p *raftSimulator) letGo() {
	if p.writesBlocked {
		p.writesBlocked = false
		p.below.Release(nil)
	}
}

func (p *raftSimulator) step() {
	switch p.rnd.IntN(6) {
	case 0:
		if p.writesBlocked {
			p.letGo()
		} else {
			p.below.Hold()
			p.writesBlocked = true
		}
	case 1:
		p.leader.Store(!p.leader.Load())
		p.term++
	case 2, 3:
		p.append()
	default:
		switch {
		case p.last() == 0:
		case p.leader.Load():
			p.await(p.any())
		case p.rnd.IntN(2) == 0:
			p.read(p.any())
		default:
			p.truncate(p.any())
		}
	}
}

// soon calls do, and unblocks the log if do waits for it.
func (p *raftSimulator) soon(do func() error) {
	done := make(chan error, 1)
	go func() { done <- do() }()
	synctest.Wait()
	select {
	case err := <-done:
		require.NoError(p.t, err)
	default:
		p.letGo()
		require.NoError(p.t, <-done)
	}
}

func (p *raftSimulator) append() {
	logs := entries(p.last()+1, p.last()+1+p.rnd.Uint64N(3), p.term)
	durable := !p.leader.Load()
	if p.rnd.IntN(8) == 0 {
		logs[0].Type, durable = raft.LogConfiguration, true
	}
	p.soon(func() error { return p.StoreLogs(logs) })
	for _, l := range logs {
		p.terms = append(p.terms, l.Term)
		if durable {
			p.promise(l.Index, l.Term)
		}
	}
}

func (p *raftSimulator) await(index uint64) {
	term := p.terms[index]
	p.waiting.Go(func() {
		if p.awaitStored(nil, index) == nil {
			p.promise(index, term)
		}
	})
}

func (p *raftSimulator) read(index uint64) {
	var entry raft.Log
	p.soon(func() error { return p.GetLog(index, &entry) })
	p.promise(index, entry.Term)
}

func (p *raftSimulator) truncate(first uint64) {
	p.soon(func() error { return p.DeleteRange(first, p.last()) })
	synctest.Wait() // let the calls that waited for these entries finish
	p.terms = p.terms[:first]
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.promised, func(index, _ uint64) bool { return index >= first })
}

// crash checks that every entry that was relied on has reached the underlying store.
func (p *raftSimulator) crash() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for index, term := range p.promised {
		var entry raft.Log
		if err := p.below.GetLog(index, &entry); err != nil || entry.Term != term {
			p.t.Errorf("entry %d of term %d was relied on, and is lost: %v, term %d", index, term, err, entry.Term)
		}
	}
}
