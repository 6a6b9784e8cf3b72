package leveldb

import (
	"bytes"
	"cmp"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// onMachines runs a test in a synctest bubble, with machines configured with ActiveOne. The
// database already exists.
func onMachines(t *testing.T, n int, test func(t *testing.T, m *machines, network *memnet.Network)) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		network := memnet.New()
		m := newMachinesOn(t, network, n)
		closeAll(t, m.mustOpen("db"))
		for i := range m.replicas {
			m.restart(i)
		}

		test(t, m, network)
	})
}

// restart simulates a new process on a machine.
func (m *machines) restart(i int) {
	old := m.replicas[i]
	r, err := newReplica(old.address, old.options, nil)
	if err != nil {
		m.t.Error(err)
		return
	}

	r.exclusive = true
	r.reads, r.lockTTL, r.onNode, r.startContext = old.reads, old.lockTTL, old.onNode, old.startContext
	m.replicas[i] = r
}

// openOne opens the database on a machine, once the others have closed it.
func (m *machines) openOne(i int, o *opt.Options) *DB {
	m.t.Helper()
	db, err := m.replicas[i].openFile(m.path(i, "db"), o)
	if err != nil {
		m.t.Errorf("machine %d: %v", i, err)
	}
	return db
}

// closeOne closes the database on a machine, and reopens it read-only, because the others need its
// member for a quorum. It returns the read-only handle.
func (m *machines) closeOne(i int, db *DB) *DB {
	m.t.Helper()
	if err := db.Close(); err != nil {
		m.t.Errorf("machine %d: %v", i, err)
	}
	return m.openOne(i, &opt.Options{ReadOnly: true})
}

// increment is an unguarded read-modify-write, as in a single-process program. It makes one call at
// a time, as under a mutex.
func increment(db *DB, key string) error {
	n, err := countOf(db, key)
	if err != nil {
		return err
	}
	return db.Put([]byte(key), []byte(strconv.Itoa(n+1)), nil)
}

func countOf(db Reader, key string) (int, error) {
	text, err := db.Get([]byte(key), nil)
	if err == ErrNotFound {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(text))
}

// A single-process program increments a counter on three machines. No acknowledged increment is
// lost.
func TestCounterOfThreeMachines(t *testing.T) {
	testmode.OnlyFull(t)
	onMachines(t, 3, func(t *testing.T, m *machines, _ *memnet.Network) {
		dbs := make([]*DB, 3)
		var running sync.WaitGroup
		for i := range dbs {
			running.Go(func() {
				db := m.openOne(i, nil)
				for range 1000 {
					if err := increment(db, "n"); err != nil {
						t.Error(err)
					}
				}
				dbs[i] = m.closeOne(i, db)
			})
		}
		running.Wait()

		if n, err := countOf(dbs[0], "n"); n != 3000 || err != nil {
			t.Errorf("the counter is at %d, %v, want 3000 (3 machines, 1000 increments each)", n, err)
		}
		closeAll(t, dbs)
	})
}

// Failover after Close is immediate, and keeps all writes. A read-only open does not wait.
func TestFailoverAfterClose(t *testing.T) {
	testmode.OnlyFull(t)
	onMachines(t, 3, func(t *testing.T, m *machines, _ *memnet.Network) {
		reader := make(chan *DB, 1)
		go func() { reader <- m.openOne(2, &opt.Options{ReadOnly: true}) }()
		first, next := m.openOne(0, nil), make(chan *DB)
		dbs := []*DB{<-reader}

		var log bytes.Buffer
		m.replicas[1].logger = slog.New(slog.NewTextHandler(&log, nil))
		go func() { next <- m.openOne(1, nil) }()
		select {
		case <-next:
			t.Fatal("two machines have the database open")
		case <-time.After(4 * minStallLimit):
		}
		if text := log.String(); strings.Count(text, "10.0.0.1:9163 has its lock") != 1 {
			t.Errorf("want '10.0.0.1:9163 has its lock' once in the log of a machine that waits; got: %s", text)
		}

		if err := increment(first, "n"); err != nil {
			t.Error(err)
		}

		closing := time.Now()
		dbs = append(dbs, m.closeOne(0, first), <-next)
		if took := time.Since(closing); took > time.Second {
			t.Errorf("the next machine has the database after %v, want at most 1s", took)
		}

		if err := increment(dbs[2], "n"); err != nil {
			t.Error(err)
		}
		for _, db := range dbs {
			if n, err := countOf(db, "n"); n != 2 || err != nil {
				t.Errorf("the counter is at %d, %v, want 2", n, err)
			}
		}
		closeAll(t, dbs)
	})
}

// A partitioned machine loses the database before another machine can open it. Everything that it
// had open then returns ErrClosed. The log gives the reason, and the process cannot reopen the
// database.
func TestLoss(t *testing.T) {
	onMachines(t, 3, func(t *testing.T, m *machines, network *memnet.Network) {
		var log bytes.Buffer
		r := m.replicas[0]
		r.logger = slog.New(slog.NewTextHandler(&log, nil))

		next := make(chan *DB)
		go func() { next <- m.openOne(2, &opt.Options{ReadOnly: true}) }()
		db := m.openOne(0, nil)
		reader := <-next
		go func() { next <- m.openOne(1, nil) }()

		calls := callsOf(t, db)
		for name, call := range calls {
			if err := call(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}

		network.Partition(
			[]string{m.replicas[0].address, m.replicas[1].address, m.replicas[2].address},
			[]string{m.replicas[1].address, m.replicas[2].address},
		)
		cut := time.Now()
		select {
		case <-r.lost:
		case <-next:
			t.Fatal("another machine has the database before the loss")
		}
		if took := time.Since(cut); took > 15*time.Second {
			t.Errorf("the machine has noticed it after %v, want at most 15s", took)
		}

		for name, call := range calls {
			if err := call(); err != ErrClosed {
				t.Errorf("%s after the loss: got %v, want ErrClosed", name, err)
			}
		}
		if text := log.String(); !strings.Contains(text, "has lost the database") ||
			!strings.Contains(text, "no leader") {
			t.Errorf("want 'has lost the database' and 'no leader' in the log; got: %s", text)
		}

		if err := db.Close(); err != ErrClosed {
			t.Errorf("close after the loss: got %v, want ErrClosed", err)
		}
		if _, err := r.openFile(m.path(0, "db"), nil); err == nil || !strings.Contains(err.Error(), "start it again") {
			t.Errorf("open after the loss: got %v, want an error with 'start it again'", err)
		}

		if err := db.backend.(*activeMember).stop(); err != nil {
			t.Log(err)
		}
		closeAll(t, []*DB{<-next, reader})
	})
}

// callsOf returns calls of all kinds, including calls on objects that are already open.
func callsOf(t *testing.T, db *DB) map[string]func() error {
	t.Helper()
	k := []byte("k")
	err := db.Put(k, nil, nil)
	s, err2 := db.GetSnapshot()
	tr, err3 := db.OpenTransaction()
	require.NoError(t, errors.Join(err, err2, err3))

	calls := map[string]func() error{
		"write: put":            func() error { return db.Put([]byte("other"), nil, nil) },
		"write: delete":         func() error { return db.Delete([]byte("other"), nil) },
		"property":              func() error { _, err := db.GetProperty("leveldb.stats"); return err },
		"stats":                 func() error { return db.Stats(new(DBStats)) },
		"batch in transaction":  func() error { return tr.Write(new(Batch), nil) },
		"size":                  func() error { _, err := db.SizeOf(nil); return err },
		"put in transaction":    func() error { return tr.Put(k, nil, nil) },
		"delete in transaction": func() error { return tr.Delete([]byte("other"), nil) },
	}

	for name, r := range map[string]interface {
		Reader
		Has(key []byte, ro *opt.ReadOptions) (bool, error)
	}{"database": db, "snapshot": s, "transaction": tr} {
		it := r.NewIterator(nil, nil)
		t.Cleanup(it.Release)
		walk := func(it iterator.Iterator) error {
			if it.First() && it.Valid() {
				return nil
			}
			return cmp.Or(it.Error(), errors.New("no key and no error"))
		}

		calls["get from "+name] = func() error { _, err := r.Get(k, nil); return err }
		calls["has in "+name] = func() error { _, err := r.Has(k, nil); return err }
		calls["old iterator of "+name] = func() error { return walk(it) }
		calls["new iterator of "+name] = func() error {
			it := r.NewIterator(nil, nil)
			defer it.Release()
			return walk(it)
		}
	}
	return calls
}

// A paused process does not know that its lock has expired. Its next write is refused, which
// triggers the loss of the database.
func TestRefusedWrite(t *testing.T) {
	k := []byte("k")
	for name, write := range map[string]func(db *DB, tr *Transaction) error{
		"put":         func(db *DB, _ *Transaction) error { return db.Put(k, nil, nil) },
		"delete":      func(db *DB, _ *Transaction) error { return db.Delete(k, nil) },
		"batch":       func(db *DB, _ *Transaction) error { b := MakeBatch(1); b.Put(k, nil); return db.Write(b, nil) },
		"transaction": func(_ *DB, tr *Transaction) error { return errors.Join(tr.Put(k, nil, nil), tr.Commit()) },
	} {
		t.Run(name, func(t *testing.T) {
			onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
				db := m.openOne(0, nil)
				tr, err := db.OpenTransaction()
				require.NoError(t, err)

				a := db.backend.(*activeMember)
				require.NoError(t, revokeLeases(t.Context(), a.node.DB()))
				if err := write(db, tr); !errors.Is(err, ErrClosed) {
					t.Errorf("the error is %v, want ErrClosed", err)
				}

				select {
				case <-a.replica.lost:
				default:
					t.Error("the process does not know that it has lost the database")
				}
				if err := a.stop(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A restarted process revokes its predecessor's lock, so the failover takes only an election. That
// is under 2 s unless votes are split.
func TestFailoverAfterQuickRestart(t *testing.T) {
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		fence := p.backend.(*activeMember).activeLock.Condition()

		c.kill(p.machine)
		restarted := time.Now()
		c.launch(p.machine)
		next := c.nextActive(defaultLockTTL / 3)
		t.Logf("a machine is active after %v", time.Since(restarted))

		if err := next.node.DB().While(fence).Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("a late write of the predecessor: got %v, want ErrConditionEnded", err)
		}

		c.kill(next.passive(1)) // a passive machine's restart must not revoke the lock
		c.launch(next.passive(1))
		time.Sleep(3 * time.Second)
		require.NoError(t, next.Put([]byte("k"), nil, nil))
	})
}

// Without a restart, the failover takes Config.Failover and an election.
func TestShortFailover(t *testing.T) {
	onTrio(t, func(c *trio, i int) {
		c.replicas[i].lockTTL = 5 * time.Second
	}, func(_ *testing.T, c *trio, p activeProcess) {
		c.kill(p.machine)
		c.nextActive(12 * time.Second)
	})
}

// Standbys that were killed while they waited do not delay the failover after their restart.
func TestFailoverAfterRestartOfStandbys(t *testing.T) {
	testmode.OnlyFull(t)
	onMachines(t, 3, func(t *testing.T, m *machines, _ *memnet.Network) {
		readers := make(chan *DB)
		for i := 1; i < 3; i++ {
			go func() { readers <- m.openOne(i, &opt.Options{ReadOnly: true}) }()
		}
		first := m.openOne(0, nil)
		standbys := []*DB{<-readers, <-readers}

		next := make(chan int)
		for i := 1; i < 3; i++ {
			// A killed process leaves a queue entry whose lease is not renewed. The entry holds the
			// number of permits (1) and the address.
			entry := "\x01" + address.Short(m.replicas[i].address)
			queue := first.backend.(*activeMember).node.DB().Extension("user/lock").WithTTL(defaultLockTTL)
			_, err := queue.Append(t.Context(), []byte(lockName+"\x00"), []byte(entry))
			require.NoError(t, err)
		}
		closeAll(t, standbys)

		dbs := make([]*DB, 3)
		for i := 1; i < 3; i++ {
			go func() { dbs[i] = m.openOne(i, nil); next <- i }()
		}
		time.Sleep(defaultLockTTL / 3) // the standbys elect a leader, and queue

		closing := time.Now()
		dbs[0] = m.closeOne(0, first)
		i := <-next
		if took := time.Since(closing); took > defaultLockTTL/3 {
			t.Errorf("the failover took %v, want at most %v", took, defaultLockTTL/3)
		}

		dbs[i] = m.closeOne(i, dbs[i])
		<-next
		closeAll(t, dbs)
	})
}

// With ActiveOne, a program can have only one database. It can reopen that database.
func TestSecondDatabase(t *testing.T) {
	onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
		for range 2 {
			closeAll(t, []*DB{m.openOne(0, nil)})
			_, err := m.replicas[0].openFile(m.path(0, "cache"), nil)
			if err == nil || !strings.Contains(err.Error(), "SKIFF_LOCAL") ||
				!strings.Contains(err.Error(), m.path(0, "db")) {
				t.Errorf("a second database: got %v, want an error that names SKIFF_LOCAL and the first path", err)
			}
		}
	})
}

// A machine with SKIFF_ACTIVE=all cannot open the database while a machine with "one" is active.
func TestMixedActiveModes(t *testing.T) {
	onMachines(t, 3, func(t *testing.T, m *machines, _ *memnet.Network) {
		m.replicas[1].exclusive = false
		reader := make(chan *DB)
		go func() { reader <- m.openOne(2, &opt.Options{ReadOnly: true}) }()
		db := m.openOne(0, nil)

		if _, err := m.replicas[1].openFile(m.path(1, "db"), nil); err == nil ||
			!strings.Contains(err.Error(), "10.0.0.1") {
			t.Errorf("the error is %v, want one that names 10.0.0.1", err)
		}

		closeAll(t, []*DB{m.closeOne(0, db), <-reader})
	})
}
