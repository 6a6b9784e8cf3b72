package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// cluster applies the commands of several writers to one state machine.
type cluster struct {
	t *testing.T
	m machine

	mu   sync.Mutex
	last uint64 // last log index
}

// connection is one process's connection to the cluster. It loses the first command, because a
// cloned process finds its connection closed.
type connection struct {
	*cluster
	used atomic.Bool
}

func (c *connection) leaderChanged() <-chan struct{} { return nil }

func (c *connection) send(_ context.Context, cmd []byte) (command.Result, error) {
	if !c.used.Swap(true) {
		return command.Result{}, errLost
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	return c.m.result(c.t, c.last, cmd), nil
}

// cloneWriter returns a writer with the same session state as the idle writer w, as in a VM that is
// resumed from a memory snapshot.
func cloneWriter(t *testing.T, c *cluster, w *Writer) *Writer {
	ctx, end := context.WithCancelCause(context.Background())
	other := newWriter(ctx, &connection{cluster: c}, RetryPolicy{Wait: time.Millisecond})
	t.Cleanup(func() { end(errStopped); other.Close(errStopped) })
	w.mu.Lock()
	defer w.mu.Unlock()
	other.sequencer = w.sequencer
	other.sequencer.outstanding = slices.Clone(w.sequencer.outstanding)
	other.sequencer.kept = slices.Clone(w.sequencer.kept)
	return other
}

// Every write of every clone of a process is applied, and only one clone succeeds in creating a key
// that must not exist.
func TestClonedWriters(t *testing.T) {
	c := &cluster{t: t, m: freshMachine(t)}
	w := cloneWriter(t, c, &Writer{})
	write := func(w *Writer, write command.Write) error {
		_, err := w.Write(t.Context(), NewWrite(write))
		return err
	}
	require.NoError(t, write(w, ops(putOp("before", ""))))

	const orders = 20
	var copies []*Writer
	for range 5 {
		copies = append(copies, cloneWriter(t, c, w))
	}
	locked := 0
	for i, vm := range copies { // all clones start from the same last sequence number
		lock := ops(putOp("lock", "mine"))
		lock.Conditions = []command.Condition{{Kind: command.CondVersion, Key: keyspace.Users.Name([]byte("lock"))}}
		switch err := write(vm, lock); {
		case err == nil:
			locked++
		case !errors.Is(err, errs.ErrConflict):
			t.Errorf("copy %d: %v, want success or ErrConflict", i, err)
		}
	}
	if locked != 1 {
		t.Errorf("%d copies have the lock, want 1", locked)
	}
	for k := range orders {
		for i, vm := range copies {
			if err := write(vm, ops(putOp(fmt.Sprintf("order/%d/%d", i, k), ""))); err != nil {
				t.Errorf("copy %d: %v", i, err)
			}
		}
	}
	if got, want := len(c.m.contents(t)), len(copies)*orders+2; got != want {
		t.Errorf("%d keys are there, want %d", got, want)
	}
}

// Clones may draw the same random numbers. The gap must still differ if the time or the written
// data differs.
func TestGapIsRandom(t *testing.T) {
	seen := map[uint32]string{}
	for _, copied := range []struct {
		name, key string
		wait      time.Duration
	}{{"one write", "a", 0}, {"another write", "b", 0}, {"another time", "a", 1}} {
		t.Run(copied.name, func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, 1)
			bubble(t, func(t *testing.T) { // every bubble's clock starts at the same time
				time.Sleep(copied.wait)
				d := randomGap([][]byte{[]byte(copied.key)})
				if before, ok := seen[d]; ok {
					t.Errorf("same gap as in case %s", before)
				}
				seen[d] = copied.name
			})
		})
	}
}

// The keys that one command appends sort in the order of its writes, although they contain only the
// low 32 bits of the sequence numbers.
func TestAppendedKeysOfGroupAreInOrder(t *testing.T) {
	for _, distance := range []uint32{math.MaxUint32 - 11, math.MaxUint32 - 10, math.MaxUint32 - 9, math.MaxUint32 - 1, math.MaxUint32} {
		ns := sequencer{session: 7}
		span, _ := ns.assign(10, distance)
		if span.First <= uint64(distance) || command.AppendSuffix(1, span.First) > command.AppendSuffix(1, span.End()-1) {
			t.Errorf("distance %d: numbers %d to %d", distance, span.First, span.End()-1)
		}
	}
}

func TestNewSessionBeforeNumbersRunOut(t *testing.T) {
	inBubble(t, 1, func(p *writerTest) {
		p.write("a")
		p.opens(7)
		p.next().ok(8)
		p.sequencer.last = maxSeq
		b := p.write("b")
		p.nextWrite(7, maxSeq+1, maxSeq+1, "b")
		p.write("c")
		p.opens(9)
		p.nextWrite(9, 1, 1, "c").ok(10)
		b.waits()
		p.end(errStopped)
		synctest.Wait()
		b.hasToken(7, maxSeq+1)
	})
}
