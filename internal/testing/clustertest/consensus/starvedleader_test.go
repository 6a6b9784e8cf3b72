package consensus_test

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A leader that has run out of file descriptors cannot create state store files, so it applies
// nothing, although its Raft log and its connections still work. Another node is elected before
// clients time out.
func TestLeaderWithoutFileDescriptors(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var disks []*starvedDisk
		c := clustertest.Inspect(t, 3, func(_ int, s *clustertest.Start) {
			var d *starvedDisk
			d, s.Context = newStarvedDisk(s.Context, 0)
			disks = append(disks, d)
			s.Timing = skiff.Timing{}                           // the defaults
			s.StateOptions = &opt.Options{WriteBuffer: 4 << 10} // a new file every few writes
		})
		ctx, nodes, addrs := context.Background(), c.Nodes, c.Addrs
		for _, n := range nodes {
			require.NoError(t, n.WaitReady(ctx))
		}

		leader := slices.Index(addrs, nodes[0].Leader())
		other := nodes[(leader+1)%3]
		client, err := skiff.Dial(ctx, []string{addrs[leader], other.Address()}, skiff.DialOptions{Transport: c.Net.Host("client")})
		require.NoError(t, err)
		defer func() { require.NoError(t, client.Close()) }()
		require.NoError(t, client.Put([]byte("k"), nil, nil))

		<-disks[leader].free
		defer func() { disks[leader].free <- struct{}{} }()

		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		var writers sync.WaitGroup
		for i := range 500 { // one commit each: overflows raft's apply queue, so raft blocks too
			writers.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				_, _ = nodes[leader].Replica.Propose(ctx, command.EncodeRegister(command.Proof{}))
			})
		}
		for name, db := range map[string]*skiff.DB{"another node": other.DB(), "a client of the leader": client} {
			writers.Go(func() {
				for range 50 {
					if err := db.WithContext(ctx).Put([]byte("k"), make([]byte, 1<<10), nil); err != nil {
						t.Errorf("%s: %v", name, err)
						return
					}
				}
			})
		}
		writers.Wait()

		if now := other.Leader(); now == addrs[leader] {
			t.Error("the starved node is still the leader")
		}
	})
}

// When all members write as fast as their disks allow, their compactions fall behind at the same
// time, and backpressure slows the writes. If goleveldb stalled writes instead, each leader would
// appear hung, and no successor could do better.
func TestLeaderStaysWhileCompactionsFallBehind(t *testing.T) {
	testmode.OnlyDeep(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		nodes := clustertest.Inspect(t, 3, func(_ int, s *clustertest.Start) {
			_, s.Context = newStarvedDisk(s.Context, 1600*time.Microsecond)
			s.HeartbeatTimeout = 15 * time.Millisecond // a leader counts as hung if it applies nothing for 60 ms
			s.StateOptions = &opt.Options{
				WriteBuffer:            256 << 10,
				CompactionTableSize:    64 << 10,
				CompactionTotalSize:    64 << 10,
				Compression:            opt.NoCompression,
				CompactionL0Trigger:    8,
				WriteL0SlowdownTrigger: 12,
				WriteL0PauseTrigger:    20,
			}
		}).Nodes
		for _, n := range nodes {
			require.NoError(t, n.WaitReady(t.Context()))
		}

		term := nodes[0].Stats().Term
		var writers sync.WaitGroup
		for i := range 12 {
			writers.Go(func() {
				for j := range 75 {
					key := binary.BigEndian.AppendUint64([]byte("k"), uint64(12*j+i)*0x9e3779b97f4a7c15)
					if err := nodes[i%3].DB().Put(key, payload.Incompressible(16<<10), nil); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		writers.Wait()

		if now := nodes[0].Stats().Term; now != term {
			t.Errorf("the term is %d, want %d, as before the writes", now, term)
		}
	})
}

// starvedDisk blocks the creation of state store files while free is empty.
type starvedDisk struct {
	free chan struct{}
	sync time.Duration // time to sync a table
}

// newStarvedDisk returns a disk that initially allows new files, and a context that starts a node
// on it.
func newStarvedDisk(ctx context.Context, sync time.Duration) (*starvedDisk, context.Context) {
	d := &starvedDisk{free: make(chan struct{}, 1), sync: sync}
	d.free <- struct{}{}
	return d, disk.With(ctx, stateDisk{disk.Memory{}, d.create})
}

func (d *starvedDisk) create(files storage.Files, fd leveldb.FileDesc) (leveldb.Writer, error) {
	d.free <- <-d.free
	w, err := files.Create(fd)
	if err != nil || fd.Type != leveldb.TypeTable {
		return w, err
	}
	return slowTable{w, d.sync}, nil
}

type slowTable struct {
	leveldb.Writer
	sync time.Duration
}

func (w slowTable) Sync() error {
	time.Sleep(w.sync)
	return w.Writer.Sync()
}
