package consensus_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A leader may apply committed entries later than its followers. It must not serve a read from an
// older state than a follower has already returned.
func TestReadYourWritesOnSlowLeader(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		const leader, follower = 0, 1
		pausing, pause := make(chan struct{}), make(chan struct{})
		var slow sync.Once
		var armed atomic.Bool
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		goOn := sync.OnceFunc(func() { close(pause) })

		c := clustertest.StartWithManualElections(t, 3, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.Context = disk.With(s.Context, stateDisk{disk.Memory{},
				func(files storage.Files, fd leveldb.FileDesc) (leveldb.Writer, error) {
					w, err := files.Create(fd)
					if err != nil || fd.Type != leveldb.TypeJournal {
						return w, err
					}
					return blockingJournal{w, func() {
						if armed.Load() {
							slow.Do(func() { close(pausing); <-pause })
						}
					}}, nil
				}})
		}))
		t.Cleanup(goOn)

		db := func(i int) *skiff.DB { return c.Nodes[i].DB().WithContext(c.Ctx) }
		key := []byte("k")
		require.NoError(t, db(leader).Put(key, []byte("before"), nil))
		clustertest.WantValue(t, db(leader).WithConsistency(skiff.LeaseReads), "k", "before") // acquires the lease

		armed.Store(true)
		wg.Go(func() { _, _ = c.Nodes[leader].Replica.Propose(c.Ctx, command.EncodeRegister(command.Proof{})) })
		c.Wait("the leader is slow", pausing)
		wg.Go(func() { _ = db(leader).Put(key, []byte("after"), nil) })
		clustertest.Until(t, "the follower has it", func() bool {
			v, err := db(follower).WithConsistency(skiff.StaleReads).Get(key, nil)
			return err == nil && string(v) == "after"
		})

		for _, consistency := range []skiff.Consistency{skiff.LinearizableReads, skiff.LeaseReads} {
			for i := range c.Nodes {
				ctx, cancel := context.WithTimeout(c.Ctx, 100*time.Millisecond)
				v, err := db(i).WithContext(ctx).WithConsistency(consistency).Get(key, nil)
				cancel()
				if err == nil && string(v) != "after" {
					t.Errorf("a %s read on node %d: got %q, want an error or 'after', which was read elsewhere",
						consistency, i, v)
				}
			}
		}

		goOn()
		v, err := db(leader).Get(key, nil)
		require.NoError(t, err)
		if string(v) != "after" {
			t.Errorf("the final read returned %q, want 'after'", v)
		}
	})
}

// blockingJournal calls hold before each write to a journal.
type blockingJournal struct {
	leveldb.Writer
	hold func()
}

func (j blockingJournal) Write(b []byte) (int, error) {
	j.hold()
	return j.Writer.Write(b)
}
