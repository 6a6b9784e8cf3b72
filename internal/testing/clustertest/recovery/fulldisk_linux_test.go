package recovery_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// smallDisk is a small file system that a test can fill.
type smallDisk struct {
	t    *testing.T
	path string
}

// newSmallDisk mounts a tmpfs. It skips the test unless it runs as root.
func newSmallDisk(t *testing.T, mebibytes int) smallDisk {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("a file system can be mounted by root only")
	}
	d := smallDisk{t, t.TempDir()}
	err := syscall.Mount("tmpfs", d.path, "tmpfs", 0, fmt.Sprintf("size=%dm", mebibytes))
	if errors.Is(err, syscall.EPERM) {
		t.Skip("not even root can mount a file system here")
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(d.path, 0)) })
	return d
}

// fill fills the disk except for left bytes.
func (d smallDisk) fill(left int64) {
	d.t.Helper()
	f, err := os.Create(d.filler())
	require.NoError(d.t, err)
	size := int64(0)
	for err == nil {
		var n int
		n, err = f.Write(make([]byte, 64<<10))
		size += int64(n)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatal(err)
	}
	require.NoError(d.t, errors.Join(f.Truncate(size-left), f.Close()))
}

func (d smallDisk) free() {
	d.t.Helper()
	require.NoError(d.t, os.Remove(d.filler()))
}

func (d smallDisk) filler() string { return filepath.Join(d.path, "filler") }

// The Raft stores return ENOSPC for everything that does not fit, and still work afterwards.
func TestStoresOnFullDisk(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		kind skiff.LogStore
		size int   // size of the disk in MiB
		left int64 // free bytes on the full disk
		what string
	}{
		{skiff.LogStoreBolt, 8, 0, "an entry"},
		{skiff.LogStoreWAL, 70, 0, "an entry"}, // the first segment is preallocated with 64 MiB
		{skiff.LogStoreWAL, 70, 3 << 19, "the next segment"},
	} {
		t.Run(fmt.Sprintf("%s, %s", test.kind, test.what), func(t *testing.T) {
			d := newSmallDisk(t, test.size)
			open := func(name string) (*raftlog.Stores, error) {
				return raftlog.OpenDir(filepath.Join(d.path, name), raftlog.Kind(test.kind))
			}
			r, err := open("raft")
			require.NoError(t, err)

			d.fill(test.left)
			stored := uint64(0)
			for err == nil {
				err = r.Log.StoreLog(&raft.Log{Index: stored + 1, Term: 1, Data: make([]byte, 1<<20)})
				if err == nil {
					stored++
				}
			}
			wantFull(t, "an entry", err)
			wantFull(t, "the vote", r.Stable.Set([]byte("vote"), make([]byte, 4<<20)))
			require.NoError(t, r.Close())
			_, err = open("another")
			wantFull(t, "a start", err)

			d.free()
			r, err = open("raft")
			require.NoError(t, err)
			if last, err := r.Log.LastIndex(); err != nil || last < stored || last > stored+1 {
				t.Errorf("the log ends at %d, %v; want %d, or one more if the failed entry was stored", last, err, stored)
			}
			require.NoError(t, r.Close())
		})
	}
}

// A node whose disk is full stops itself with ENOSPC. It can be restarted when there is space.
func TestNodeOnFullDisk(t *testing.T) {
	t.Parallel()
	const addr = "/ip4/10.0.0.1/tcp/9490"
	for _, full := range []string{"raft", "state"} {
		t.Run(full, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				d := newSmallDisk(t, 8)
				dir := filepath.Join(t.TempDir(), "node")
				o := skiff.Options{
					Dir:              dir,
					LogStore:         skiff.LogStoreBolt,
					Transport:        memnet.New().Host(addr),
					HeartbeatTimeout: 50 * time.Millisecond,

					DiskReserve: -1, // otherwise the leader usually refuses the write first
				}
				first := clustertest.StartNode(t, t.Context(), addr, o)
				require.NoError(t, first.WaitReady(t.Context()))
				require.NoError(t, first.DB().Put([]byte("k"), []byte("v"), nil))
				require.NoError(t, first.Stop(t.Context()))

				moved := filepath.Join(d.path, full)
				require.NoError(t, os.CopyFS(moved, os.DirFS(filepath.Join(dir, full))))
				require.NoError(t, errors.Join(os.RemoveAll(filepath.Join(dir, full)), os.Symlink(moved, filepath.Join(dir, full))))

				n, err := skiff.New(addr, o)
				require.NoError(t, err)
				require.NoError(t, n.Start(t.Context()))
				require.NoError(t, n.WaitReady(t.Context()))
				d.fill(0)
				for err == nil {
					err = n.DB().Put([]byte("more"), payload.Incompressible(256<<10), nil)
				}

				select {
				case <-n.Done():
				case <-time.After(time.Minute):
				}
				if !errors.Is(n.Err(), skiff.ErrFailed) {
					t.Errorf("the node stopped with %v, want ErrFailed", n.Err())
				}
				wantFull(t, "the node", n.Err())
				_ = n.Stop(t.Context()) // it may fail to close its files

				if n, err = skiff.New(addr, o); err == nil {
					if err = n.Start(t.Context()); err == nil {
						_ = n.Stop(t.Context())
					} else {
						wantFull(t, "a start", err)
					}
				}

				d.free()
				n = clustertest.StartNode(t, t.Context(), addr, o).Node
				require.NoError(t, n.WaitReady(t.Context()))
				if v, err := n.DB().Get([]byte("k"), nil); err != nil || string(v) != "v" {
					t.Errorf("Get: got %q, %v, want v", v, err)
				}
				require.NoError(t, n.DB().Put([]byte("k"), []byte("w"), nil))
				require.NoError(t, n.Stop(t.Context()))
			})
		})
	}
}

func wantFull(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("%s: %v, want ENOSPC", what, err)
	}
}
