package leveldb

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const coldKey, coldValue = "cold/counter", "the count is 1000"

// storeCold writes coldKey through db, and moves it into a table of each node. The padding keeps
// Skiff's own keys out of its block.
func storeCold(t *testing.T, db *DB, nodes ...*skiff.Node) {
	t.Helper()
	padding := string(payload.Incompressible(8 << 10))
	for key, value := range map[string]string{
		"cold/a": padding,
		coldKey:  coldValue,
		"cold/y": padding,
		"cold/z": padding,
	} {
		require.NoError(t, db.Put([]byte(key), []byte(value), nil))
	}

	for _, node := range nodes {
		require.NoError(t, node.ReadConsensus(t.Context()))
		require.NoError(t, node.DB().CompactRange(util.Range{}))
	}
}

// corruptCold changes a byte of coldValue in the tables below dir.
func corruptCold(t *testing.T, dir string) {
	t.Helper()
	found := false
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if !strings.HasSuffix(path, ".ldb") {
			return err
		}
		data, _ := os.ReadFile(path) // an obsolete table may have been removed
		if at := bytes.Index(data, []byte(coldValue)); at >= 0 {
			if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
				found = true
				_, err = f.WriteAt([]byte("!"), int64(at))
				return errors.Join(err, f.Close())
			}
		}
		return nil
	}))

	if !found {
		t.Fatal("the value is in no table")
	}
}

// corrupt damages coldKey on a machine. Its node has not noticed yet.
func (c *trio) corrupt(active activeProcess, i int) {
	storeCold(c.t, active.DB, c.nodes[i].Load())
	corruptCold(c.t, c.replicas[i].options.Dir)
}

func wantCorrupt(t *testing.T, db Reader) {
	t.Helper()
	if _, err := db.Get([]byte(coldKey), nil); !errors.Is(err, skiff.ErrCorrupt) {
		t.Fatalf("reading the damaged key: got %v, want ErrCorrupt", err)
	}
}

func resetCounter(db *DB) error { return db.Put([]byte(coldKey), []byte("1"), nil) }

// A program takes a failed read for a missing key, and writes. The write fails, another machine
// takes over with the old value, and the restart repairs the replica.
func TestCounterSurvivesDamage(t *testing.T) {
	testmode.OnlyFull(t)
	key := []byte(coldKey)
	for name, misled := range map[string]func(*DB) error{
		"get and put":    func(db *DB) error { _, _ = db.Get(key, nil); return resetCounter(db) },
		"has and delete": func(db *DB) error { _, _ = db.Has(key, nil); return db.Delete(key, nil) },
		"unchecked iterator and batch": func(db *DB) error {
			it := db.NewIterator(nil, nil)
			defer it.Release()
			it.Seek(key)
			var b Batch
			b.Delete(key)
			return db.Write(&b, nil)
		},
		"snapshot and transaction": func(db *DB) error {
			s, _ := db.GetSnapshot()
			defer s.Release()
			tr, _ := db.OpenTransaction()
			_, _ = s.Get(key, nil)
			_ = tr.Delete(key, nil)
			return tr.Commit()
		},
	} {
		t.Run(name, func(t *testing.T) {
			onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
				c.corrupt(p, p.machine)

				if err := misled(p.DB); err != ErrClosed {
					t.Errorf("the write after a failed read: got %v, want ErrClosed", err)
				}
				clustertest.Until(t, "Lost is closed", p.isLost)

				c.kill(p.machine)
				clustertest.WantValue(t, c.nextActive(defaultLockTTL/2), coldKey, coldValue)
				c.launch(p.machine)
				clustertest.WantValue(t, c.nodes[p.machine].Load().DB(), coldKey, coldValue)
			})
		})
	}
}

// A read of repairable damage never fails while the program runs, whichever way it reads.
func TestReadOfDamageWaitsForLoss(t *testing.T) {
	testmode.OnlyFull(t)
	key := []byte(coldKey)
	seek := func(r Reader) {
		it := r.NewIterator(nil, nil)
		defer it.Release()
		it.Seek(key)
	}

	for name, read := range map[string]func(*DB, *Snapshot, *Transaction){
		"get":                       func(db *DB, _ *Snapshot, _ *Transaction) { _, _ = db.Get(key, nil) },
		"iterator":                  func(db *DB, _ *Snapshot, _ *Transaction) { seek(db) },
		"has in a snapshot":         func(_ *DB, s *Snapshot, _ *Transaction) { _, _ = s.Has(key, nil) },
		"iterator of a transaction": func(_ *DB, _ *Snapshot, tr *Transaction) { seek(tr) },
	} {
		t.Run(name, func(t *testing.T) {
			prepare := func(c *trio, i int) {
				c.simulateDisk(i)
				longFailover(c, i)
				c.replicas[i].reads = skiff.LeaseReads // so that the read itself needs no quorum
			}
			onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
				storeCold(t, p.DB, p.node)

				s, err := p.GetSnapshot()
				require.NoError(t, err)
				defer s.Release()
				tr, err := p.OpenTransaction()
				require.NoError(t, err)
				defer tr.Discard()

				c.disks[p.machine].FailTables(coldValue, syscall.EIO)
				address := c.replicas[p.machine].address
				c.network.Freeze(address)
				time.AfterFunc(2*defaultRequestTimeout, func() { c.network.Thaw(address) })

				read(p.DB, s, tr)
				if !p.isLost() {
					t.Error("the read has returned before Lost")
				}
			})
		})
	}
}

// With a RequestTimeout, a read of damage can fail. Neither a partition nor the end of an I/O error
// lets the misled write through.
func TestCounterSurvivesTransientFaults(t *testing.T) {
	prepare := func(c *trio, i int) {
		c.simulateDisk(i)
		longFailover(c, i)
		c.replicas[i].options.RequestTimeout = defaultRequestTimeout
	}

	onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
		storeCold(t, p.DB, p.node)
		s, err := p.GetSnapshot()
		require.NoError(t, err)
		defer s.Release()

		c.network.Freeze(c.replicas[p.machine].address)
		c.disks[p.machine].FailTables(coldValue, syscall.EIO)
		wantCorrupt(t, s)
		c.disks[p.machine].FailTables("", nil)

		if err := resetCounter(p.DB); !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("a write during the partition: got %v, want ErrNotApplied", err)
		}

		c.network.Thaw(c.replicas[p.machine].address)
		if err := resetCounter(p.DB); err != ErrClosed {
			t.Errorf("a write after the partition: got %v, want ErrClosed", err)
		}
		clustertest.WantValue(t, c.nextActive(2*time.Minute), coldKey, coldValue)
	})
}

// While a third machine is down, a damaged machine takes the lock and writes. It resigns when a
// repair becomes possible.
func TestDamageWithoutRepair(t *testing.T) {
	testmode.OnlyFull(t)
	onTrio(t, nil, func(t *testing.T, c *trio, first activeProcess) {
		storeCold(t, first.DB, c.nodes[first.passive(1)].Load(), c.nodes[first.passive(2)].Load())
		c.kill(first.machine)

		for n := 1; n <= 2; n++ {
			corruptCold(t, c.replicas[first.passive(n)].options.Dir)
			wantCorrupt(t, c.nodes[first.passive(n)].Load().DB())
		}

		p := c.nextActive(time.Minute)
		wantCorrupt(t, p)
		require.NoError(t, p.Put([]byte("k"), nil, nil))

		c.launch(first.machine)
		clustertest.Until(t, "the damaged machine resigns", p.isLost)
	})
}

// A passive machine repairs itself within OpenFile, and queues for the lock again.
func TestPassiveMachineRepairsItself(t *testing.T) {
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		i := p.passive(1)
		damaged := c.nodes[i].Load()
		c.corrupt(p, i)

		wantCorrupt(t, damaged.DB())
		clustertest.Until(t, "OnNode gets a new node", func() bool { return c.nodes[i].Load() != damaged })

		for p.machine != i {
			require.NoError(t, p.Close())
			c.launch(p.machine)
			p = c.nextActive(defaultLockTTL / 2)
		}
		clustertest.WantValue(t, p, coldKey, coldValue)
	})
}

func TestStoppedNodeLosesDatabase(t *testing.T) {
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		require.NoError(t, c.nodes[p.passive(1)].Load().Leave(t.Context(), p.node.Address()))

		<-p.node.Done()
		time.Sleep(time.Millisecond)
		if _, err := p.Get([]byte("k"), nil); err != ErrClosed || !p.isLost() {
			t.Errorf("got %v and lost=%v, want ErrClosed and a closed Lost", err, p.isLost())
		}
	})
}

// With ActiveAll, a damaged machine keeps its handle, and the log asks for a restart.
func TestDamageWithAllActive(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 3)
		var log bytes.Buffer
		r := m.replicas[0]
		r.options.StateOptions, r.logger = uncached, slog.New(slog.NewTextHandler(&log, nil))

		dbs := m.mustOpen("db")
		storeCold(t, dbs[0], dbs[0].backend.(*member).node)
		corruptCold(t, r.options.Dir)
		wantCorrupt(t, dbs[0])

		time.Sleep(3 * time.Second)
		require.NoError(t, dbs[0].Put([]byte("k"), nil, nil))
		closeAll(t, dbs)

		if want := "a restart of this program repairs it"; !strings.Contains(log.String(), want) {
			t.Errorf("the log is %q, want %q in it", log.String(), want)
		}
	})
}
