package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// fillDisks makes each disk report this many free bytes, and waits until the leader has noticed.
func fillDisks(c *skifftest.Cluster, free int64) {
	for _, i := range c.Members() {
		c.SetDiskFree(i, free)
	}
	time.Sleep(time.Second)
	_ = c.Client().Delete([]byte("none"), nil)
	time.Sleep(time.Second)
}

func wantNoSpace(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, skiff.ErrNoSpace) || !errors.Is(err, skiff.ErrNotApplied) || errors.Is(err, skiff.ErrRejected) {
		t.Errorf("got %v, want ErrNoSpace with ErrNotApplied, and not ErrRejected", err)
	}
}

// On nearly full disks, every operation that adds no data keeps working, through each kind of
// handle.
func TestFullDisksMakeTheClusterReadOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), skifftest.New(t, 3)
		handles := []*skiff.DB{c.DB(0), c.DB(1), c.DB(2), c.Client()}
		for i := range handles {
			clustertest.MustPut(t, c.Client(), fmt.Sprint("key", i), "v")
		}
		clustertest.MustPut(t, c.Client().WithTTL(5*time.Second), "expires", "v")

		events := c.Node(0).Subscribe(10, skiff.KindDiskLow)
		fillDisks(c, 900<<10)
		if e := clustertest.NextOf[skiff.DiskLow](t, events); e.Free != 900<<10 ||
			e.Reserve < 1<<20 || c.Node(0).Stats().DiskReserve < 1<<20 {
			t.Errorf("got %+v, want 900 KiB free, and a reserve of at least 1 MiB here and in Stats", e)
		}

		for i, db := range handles {
			begun, key := time.Now(), fmt.Sprint("key", i)
			err := db.Put([]byte("new"), nil, nil)
			wantNoSpace(t, err)
			for _, part := range []string{c.Address(0), "0 MiB free", "skiff del", "skiff compact", "--trailing-bytes", "snapshots"} {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%q lacks %q", err, part)
				}
			}

			_, _, err = db.AppendLeased(ctx, time.Minute, []byte("leased/"), nil)
			wantNoSpace(t, err)
			wantNoSpace(t, db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put([]byte("new"), nil) }))
			if took := time.Since(begun); took > time.Second {
				t.Errorf("the refusals took %v, want at most 1s", took)
			}

			clustertest.WantValue(t, db, key, "v")
			_, err = db.DeleteRange(ctx, util.BytesPrefix([]byte(key)))
			require.NoError(t, err)
			jobLock, err := lock.Take(ctx, db, "job", lock.Options{})
			require.NoError(t, err)
			require.NoError(t, jobLock.Close(ctx))
			require.NoError(t, db.CompactRange(util.Range{}))
		}

		c.Remove(c.Add())
		time.Sleep(10 * time.Second)
		clustertest.WantPairs(t, c.Client(), nil)

		fillDisks(c, 1<<30)
		clustertest.MustPut(t, c.Client(), "new", "v")
		c.WantSame()
	})
}

// Deletions succeed on nearly full disks, even when group commit batches them with puts that are
// refused.
func TestDeletionsPassAmongRefusedPuts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		fillDisks(c, 900<<10)
		var callers sync.WaitGroup
		for _, db := range []*skiff.DB{c.DB(0), c.DB(1), c.Client()} {
			for range 20 {
				callers.Go(func() { wantNoSpace(t, db.Put([]byte("k"), nil, nil)) })
				callers.Go(func() {
					if err := db.Delete([]byte("k"), nil); err != nil {
						t.Error(err)
					}
				})
			}
		}
		callers.Wait()
	})
}

// A write whose first attempt was applied must not be reported as not applied when its retry is
// refused: the caller would repeat it.
func TestRefusedRetryHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), skifftest.New(t, 3)
		db := c.Client()
		clustertest.MustPut(t, db, "session", "open")

		for _, i := range c.Members() {
			c.Cut(i, skifftest.Client)
		}

		result := make(chan error)
		go func() { result <- db.WithContext(ctx).Put([]byte("k"), []byte("once"), nil) }()
		time.Sleep(100 * time.Millisecond)
		clustertest.WantValue(t, c.DB(0), "k", "once")

		for _, i := range c.Members() {
			c.SetDiskFree(i, 900<<10)
		}
		time.Sleep(time.Second)
		// The leader may admit writes until the followers' disk reports have arrived.
		clustertest.Until(t, "writes are refused", func() bool {
			return errors.Is(c.DB(0).Put([]byte("probe"), nil, nil), skiff.ErrNoSpace)
		})
		c.Heal()

		e, _ := errors.AsType[*skiff.Error](<-result)
		if e == nil {
			t.Fatal("got no *skiff.Error, want ErrUnknownOutcome with ErrNoSpace")
		}
		if !errors.Is(e, skiff.ErrUnknownOutcome) || !errors.Is(e, skiff.ErrNoSpace) {
			t.Fatalf("got %v, want ErrUnknownOutcome with ErrNoSpace", e)
		}
		if errors.Is(e, skiff.ErrNotApplied) {
			t.Fatalf("got %v, want no ErrNotApplied: the first attempt was applied", e)
		}

		var again leveldb.Batch
		again.Put([]byte("k"), []byte("once"))
		_, err := db.WriteIf(ctx, &again, skiff.WithToken(e.Token))
		if !errors.Is(err, skiff.ErrUnknownOutcome) || !errors.Is(err, skiff.ErrNoSpace) {
			t.Errorf("with the token: got %v, want ErrUnknownOutcome with ErrNoSpace", err)
		}
		_, err = db.Resolve(ctx, e.Token)
		require.NoError(t, err)
	})
}

func TestDiskReserveOption(t *testing.T) {
	t.Parallel()
	for reserve, want := range map[int64]error{-1: nil, 0: nil, 200 << 20: skiff.ErrNoSpace} {
		synctest.Test(t, func(t *testing.T) {
			c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.DiskReserve = reserve }))
			fillDisks(c, 100<<20)

			if err := c.DB(0).Put([]byte("k"), nil, nil); !errors.Is(err, want) {
				t.Errorf("with a reserve of %d: got %v, want %v", reserve, err, want)
			}
		})
	}
}

// With almost no free space, even a deletion could fill a disk and stop its node. All writes then
// fail with ErrNoSpace. Only DeleteRange waits for space.
func TestNearZeroEveryWriteIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), skifftest.New(t, 3)
		db := c.Client()
		clustertest.MustPut(t, db, "k", "v")
		fillDisks(c, 1)
		wantNoSpace(t, db.Delete([]byte("k"), nil))
		_, err := lock.Take(ctx, db, "job", lock.Options{})
		wantNoSpace(t, err)
		clustertest.WantValue(t, db, "k", "v")

		time.AfterFunc(2*time.Second, func() {
			for _, i := range c.Members() {
				c.SetDiskFree(i, 900<<10)
			}
		})
		_, err = db.DeleteRange(ctx, nil)
		require.NoError(t, err)
	})
}

// Another program fills the disks of an idle cluster. Any log entry would then stop the nodes, even
// one that opens or closes a session. Refusals arrive before short timeouts.
func TestRefusalsOnFullDisksStopNoNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		dial := func() *skiff.DB {
			db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("app")})
			require.NoError(t, err)
			t.Cleanup(func() { db.Close() })
			return db
		}

		withSession := dial()
		clustertest.MustPut(t, withSession, "k", "v")
		time.Sleep(time.Minute)

		for _, i := range c.Members() {
			c.SetDiskFree(i, 0)
			c.FillDisk(i)
			defer c.HealDisk(i)
		}

		for _, db := range []*skiff.DB{dial(), withSession, c.DB(0), c.DB(1), dial()} {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			wantNoSpace(t, db.WithContext(ctx).Put([]byte("k"), nil, nil))
			wantNoSpace(t, db.WithContext(ctx).Delete([]byte("k"), nil))
			cancel()
			clustertest.WantValue(t, db, "k", "v")
			require.NoError(t, db.Close())
			time.Sleep(5 * time.Second)
		}

		for _, i := range c.Members() {
			require.NoError(t, c.Node(i).Err())
		}
	})
}

// When the disks fill up in the middle of a range, DeleteRange waits for the nodes to reclaim space.
// If they do not, its error names the lack of space, also after a timeout.
func TestDeleteRangeWaitsForSpace(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		fullFor, timeout time.Duration
		want             []error
	}{
		"space is reclaimed": {
			fullFor: 40 * time.Second,
			timeout: time.Hour,
		},
		"disks stay full": {
			fullFor: 2 * time.Minute,
			timeout: time.Hour,
			want:    []error{skiff.ErrNoSpace, skiff.ErrNotApplied},
		},
		"timeout": {
			fullFor: 2 * time.Minute,
			timeout: 30 * time.Second,
			want:    []error{skiff.ErrNoSpace, context.DeadlineExceeded},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if test.want != nil {
				testmode.OnlyFull(t)
			}
			synctest.Test(t, func(t *testing.T) {
				const keys = 200 // of 10 kB, which takes 16 batches
				c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.MaxBatchSize, o.MaxValueSize = 128<<10, 1<<10
				}))
				db := c.Client()
				for i := range keys {
					clustertest.MustPut(t, db, fmt.Sprintf("%010000d", i), "")
				}

				setFree := func(free int64) {
					for _, i := range c.Members() {
						c.SetDiskFree(i, free)
					}
				}
				for _, i := range c.Members() {
					c.SlowDisk(i, 500*time.Millisecond)
				}
				c.WantSame() // the last put has reached node 0
				go func() {  // fills the disks after the first batch
					for commit := range c.DB(0).Watch(t.Context(), nil) {
						if len(commit.Changes) > 0 {
							setFree(1)
							return
						}
					}
				}()
				defer time.AfterFunc(test.fullFor, func() { setFree(1 << 30) }).Stop()

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				begun := time.Now()
				deleted, err := db.DeleteRange(ctx, nil)
				if test.want == nil && (err != nil || deleted != keys || time.Since(begun) < test.fullFor) {
					t.Errorf("got %d deleted keys after %v, %v; want %d after at least %v",
						deleted, time.Since(begun), err, keys, test.fullFor)
				}
				for _, want := range test.want {
					if !errors.Is(err, want) || deleted == 0 {
						t.Errorf("after %d keys: got %v, want %v after at least one key", deleted, err, want)
					}
				}
			})
		})
	}
}

// Below its disk reserve a node truncates its Raft log, but keeps the entries that a reachable
// member lacks.
func TestFullDiskTruncatesTheLog(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.Leader()
		lagging := (leader + 1) % 3
		transfers := c.Node(lagging).Subscribe(1, skiff.KindSnapshotReceived)
		c.SlowDisk(lagging, time.Minute)
		for i := range 40 {
			clustertest.MustPut(t, c.DB(leader), fmt.Sprint(i), string(payload.Incompressible(100<<10)))
		}

		c.SetDiskFree(leader, 900<<10)
		time.Sleep(30 * time.Second)
		require.NoError(t, c.Node(leader).Snapshot(t.Context())) // an ordinary snapshot keeps them too
		if size := c.Node(leader).Stats().LogSize; size < 3<<20 {
			t.Errorf("the log has %d bytes while a member lacks entries, want at least 3 MiB", size)
		}

		c.HealDisk(lagging)
		time.Sleep(2 * time.Minute)
		if size := c.Node(leader).Stats().LogSize; size > 1<<20 || len(transfers.C) > 0 {
			t.Errorf("got a log of %d bytes and %d snapshot transfers, want at most 1 MiB and none", size, len(transfers.C))
		}
	})
}
