package test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/cluster"
)

func onTmpfs(t *testing.T, size int64, flags ...string) (*cluster.Cluster, []*cluster.Tmpfs) {
	var disks []*cluster.Tmpfs
	c := cluster.New(t, cluster.Options{Flags: flags, Disk: func(t testing.TB, _ int) cluster.Disk {
		disks = append(disks, cluster.NewTmpfsOf(t, size))
		return disks[len(disks)-1]
	}})
	return c, disks
}

// Clients write more than fits on three equal disks. The cluster becomes read-only, and writable
// again when the data is deleted. No node stops.
func TestEqualDisksFillUp(t *testing.T) {
	for _, size := range []int64{512 << 20, 1 << 30} {
		t.Run(fmt.Sprint(size>>20, " MiB"), func(t *testing.T) {
			if testmode.Race && size > 512<<20 {
				t.Skip("it takes eight minutes under the race detector")
			}

			c, _ := onTmpfs(t, size)
			wantNoneFull := watchFullDisks(c)
			warned := c.Await(0, func(e cluster.Event) bool { return e.Event == skiff.KindDiskLow })
			db := c.Client().WithContext(t.Context())

			for round := range 3 {
				written := fillCluster(t, db)
				t.Logf("round %d: %d MiB were written", round, written>>20)
				if written < size/16 {
					t.Errorf("only %d MiB fit, want at least %d", written>>20, size/16>>20)
				}
				if _, err := db.DeleteRange(t.Context(), nil); err != nil {
					t.Fatal(err)
				}
				compactAll(t, c)
			}

			c.Wait(warned, "node 0 warns")
			wantNoneFull(t)
		})
	}
}

// fillCluster writes incompressible values under random keys, until writes have been refused for
// some seconds. It returns how many bytes were written.
func fillCluster(t *testing.T, db *skiff.DB) int64 {
	var written atomic.Int64
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			value := make([]byte, 64<<10)
			retry := time.NewTicker(50 * time.Millisecond)
			defer retry.Stop()
			for last := time.Now(); time.Since(last) < 3*time.Second; {
				rand.Read(value)
				switch err := db.Put([]byte(rand.Text()), value, nil); {
				case err == nil:
					last = time.Now()
					written.Add(int64(len(value)))
				case errors.Is(err, skiff.ErrNoSpace):
					<-retry.C
				default:
					t.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
	return written.Load()
}

// Another program keeps all disks at zero. Each new client is refused, and no node stops.
func TestRefusalsOnDisksWithoutAFreeByte(t *testing.T) {
	t.Parallel()
	c, disks := onTmpfs(t, 64<<20)
	wantNoneFull := watchFullDisks(c)
	require.NoError(t, c.Client().Put([]byte("k"), nil, nil))
	for i := range disks {
		c.Settle(i)
	}

	time.Sleep(3 * time.Second) // an idle period, which outdates the leader's reports
	for _, disk := range disks {
		require.NoError(t, disk.Fill())
	}

	for range 30 {
		db, err := skiff.Dial(testmode.Context(t), []string{c.Address(0)}, skiff.DialOptions{})
		require.NoError(t, err)
		if err := db.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNoSpace) || !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("got %v, want ErrNoSpace with ErrNotApplied", err)
		}
		require.NoError(t, db.Close())
	}
	wantNoneFull(t)

	for _, disk := range disks {
		require.NoError(t, disk.Free())
	}
}

// A compaction that needs more space than is free is refused, and the node keeps running.
func TestCompactionOnATightDisk(t *testing.T) {
	t.Parallel()
	c, disks := onTmpfs(t, 256<<20)
	writeMegabytes(t, c.Client(), 30)
	// The log preallocates its next segment in the background, which would take the space that the
	// test leaves. The next append waits for that segment.
	require.NoError(t, c.Client().Put([]byte("last"), nil, nil))
	c.Settle(0)

	require.NoError(t, disks[0].Leave(12<<20))
	if err := c.DB(0).CompactRange(util.Range{}); !errors.Is(err, skiff.ErrNoSpace) {
		t.Errorf("with 12 MiB free: got %v, want ErrNoSpace", err)
	}

	if err := errors.Join(disks[0].Free(), disks[0].Leave(48<<20), c.DB(0).CompactRange(util.Range{})); err != nil {
		t.Errorf("with 48 MiB free: %v", err)
	}
}

// A follower without space for the leader's snapshot receives it only once, not repeatedly, and
// catches up when space is freed.
func TestSnapshotThatDoesNotFit(t *testing.T) {
	t.Parallel()
	c, disks := onTmpfs(t, 256<<20, append([]string{"--trailing-bytes", "100000", "--snapshot-bytes", "1000000"}, small...)...)
	follower := (c.Leader() + 1) % 3
	c.Stop(follower)
	writeMegabytes(t, c.Client(), 30)
	require.NoError(t, disks[follower].Leave(12<<20))
	var received, refusals atomic.Int64
	refused := c.Await(follower, func(e cluster.Event) bool {
		if e.Event == skiff.KindTransferProgress {
			received.Add(1 << 20)
		}
		return strings.Contains(e.Err, "needs about") && refusals.Add(1) == 3
	})
	c.Restart(follower)
	c.Wait(refused, "node %d refuses the state", follower)
	if received.Load() > 30<<20 {
		t.Errorf("%d MiB were received, want at most 30", received.Load()>>20)
	}
	require.NoError(t, disks[follower].Free())
	c.Settle(follower)
}

// Deleting a prefix is the documented remedy for full disks. Deletions are log entries too, and
// here they exceed the free space.
func TestDeletionsLargerThanTheFreeSpace(t *testing.T) {
	t.Parallel()
	for name, pair := range map[string]func(i int) (key, value string){
		"long keys":   func(i int) (string, string) { return fmt.Sprintf("p/%098d", i), "" },
		"random keys": func(int) (string, string) { return "p/" + rand.Text() + rand.Text() + rand.Text() + rand.Text(), "" },
		"long values": func(i int) (string, string) {
			return fmt.Sprintf("p/%08d", i), rand.Text() + rand.Text() + rand.Text() + rand.Text()
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, _ := onTmpfs(t, 64<<20)
			wantNoneFull := watchFullDisks(c)

			db, keys := c.Client(), 0
			for ; keys < 340_000; keys += 1000 {
				var b leveldb.Batch
				for i := range 1000 {
					key, value := pair(keys + i)
					b.Put([]byte(key), []byte(value))
				}
				if err := db.Write(&b, nil); errors.Is(err, skiff.ErrNoSpace) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
			}

			begun := time.Now()
			if deleted, err := db.DeleteRange(testmode.Context(t), util.BytesPrefix([]byte("p/"))); err != nil || deleted != int64(keys) {
				t.Fatalf("%d of %d keys were deleted: %v", deleted, keys, err)
			}
			t.Logf("%d keys were deleted in %v", keys, time.Since(begun))

			compactAll(t, c)
			// The leader's reports of free space can be a second old.
			c.Eventually("writes resume", func(ctx context.Context) error {
				return db.WithContext(ctx).Put([]byte("k"), payload.Incompressible(1<<20), nil)
			})
			wantNoneFull(t)
		})
	}
}

// compactAll compacts each node. It retries after ErrNoSpace, because a node's background compaction
// may still hold the free space.
func compactAll(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, i := range c.Members() {
		c.Settle(i)
		c.Eventually(fmt.Sprint("compact node ", i), func(context.Context) error {
			err := c.DB(i).WithContext(t.Context()).CompactRange(util.Range{})
			if err != nil && !errors.Is(err, skiff.ErrNoSpace) {
				t.Fatalf("compact node %d: %v", i, err)
			}
			return err
		})
	}
}

// watchFullDisks returns a check that no write of any node has failed with ENOSPC.
func watchFullDisks(c *cluster.Cluster) func(*testing.T) {
	var failed []<-chan struct{}
	for _, i := range c.Members() {
		failed = append(failed, c.Await(i, func(e cluster.Event) bool { return strings.Contains(e.Err, "no space left") }))
	}
	return func(t *testing.T) {
		t.Helper()
		for i, happened := range failed {
			select {
			case <-happened:
				t.Errorf("the disk of node %d was full", i)
			default:
			}
		}
	}
}

// Groups fill one disk at the same time. All become read-only, none stops, and all can delete their
// keys. With 18 groups, the next log segments add up to more than the free space.
func TestGroupsShareADisk(t *testing.T) {
	for _, groups := range []int{12, 18} {
		t.Run(fmt.Sprint(groups), func(t *testing.T) { fillAndEmptySharedDisk(t, groups) })
	}
}

func fillAndEmptySharedDisk(t *testing.T, groups int) {
	disk := cluster.NewTmpfsOf(t, 300<<20)
	t.Cleanup(func() { _ = disk.Close() })

	var nodes []*skiff.Node
	for i := range groups {
		n, err := skiff.New("/unix/"+filepath.Join(t.TempDir(), "node"), skiff.Options{Dir: filepath.Join(disk.Path(), fmt.Sprint(i))})
		if err == nil {
			err = n.Start(t.Context())
		}
		require.NoError(t, err)
		defer n.Stop(t.Context())
		nodes = append(nodes, n)
	}

	var writers sync.WaitGroup
	for _, n := range nodes {
		writers.Go(func() { fillCluster(t, n.DB()) })
	}
	writers.Wait()

	for i, n := range nodes {
		writers.Go(func() {
			if _, err := n.DB().DeleteRange(testmode.Context(t), nil); err != nil || n.Err() != nil {
				t.Errorf("group %d: %v, %v", i, err, n.Err())
			}
		})
	}
	writers.Wait()
}
