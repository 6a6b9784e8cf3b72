package leveldb

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// onNewMachines runs a test in a bubble, with machines configured with ActiveOne. No machine
// has opened the database yet. Members that the test leaves running are stopped.
func onNewMachines(t *testing.T, n int, test func(t *testing.T, m *machines)) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), n)
		for i := range n {
			m.restart(i)
			defer func() {
				if member := m.member(i); member != nil {
					_ = member.stop()
				}
			}()
		}
		test(t, m)
	})
}

// member returns a machine's member for "db", or nil if none is running.
func (m *machines) member(i int) *member {
	m.replicas[i].mu.Lock()
	defer m.replicas[i].mu.Unlock()
	return m.replicas[i].members["db"]
}

func (m *machines) waitActive(ctx context.Context, i int) error {
	return m.replicas[i].waitActive(ctx, m.path(i, "db"))
}

// lockQueue returns the keys of the lock's holder and waiters, as machine i sees them.
func (m *machines) lockQueue(i int) (keys []string) {
	it := iterateLockQueue(m.member(i).node.DB())
	defer it.Release()
	for it.Next() {
		keys = append(keys, string(it.Key()))
	}
	require.NoError(m.t, it.Error())
	return keys
}

// Three new machines run a program that initializes a missing database, adds one to a counter, and
// closes the database. Only the first machine may initialize.
func TestFirstFailoverIsNoFirstStart(t *testing.T) {
	testmode.OnlyFull(t)
	isMissing := func(path string) bool { _, err := os.Stat(path); return os.IsNotExist(err) }
	for name, test := range map[string]struct {
		open        func(r *replica, path string) (db *DB, isNew bool, err error)
		wantRefused int
	}{
		"WaitActive and Stat": {open: func(r *replica, path string) (*DB, bool, error) {
			if err := r.waitActive(context.Background(), path); err != nil {
				return nil, false, err
			}
			isNew := isMissing(path)
			db, err := r.openFile(path, &opt.Options{ErrorIfExist: isNew, ErrorIfMissing: !isNew})
			return db, isNew, err
		}},
		"Stat and ErrorIfExist": {wantRefused: 2, open: func(r *replica, path string) (*DB, bool, error) {
			isNew := isMissing(path)
			db, err := r.openFile(path, &opt.Options{ErrorIfExist: isNew})
			return db, isNew, err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			onNewMachines(t, 3, func(t *testing.T, m *machines) {
				refused := make(chan int, 3)
				var running sync.WaitGroup
				for i, r := range m.replicas {
					running.Go(func() {
						db, isNew, err := test.open(r, m.path(i, "db"))
						if os.IsExist(err) {
							refused <- i
						} else if err = errors.Join(err, countOnce(db, isNew)); err != nil {
							t.Errorf("machine %d: %v", i, err)
						}
						m.openOne(i, &opt.Options{ReadOnly: true}) // the others still need a quorum
					})
				}
				running.Wait()

				if n, err := countOf(m.member(0), "n"); n != 3-test.wantRefused || len(refused) != test.wantRefused {
					t.Errorf("the counter is at %d, %v, with %d refusals; want %d refusals, and the others counted",
						n, err, len(refused), test.wantRefused)
				}
			})
		})
	}
}

// countOnce initializes a new database, increments its counter, and closes it. db may be nil.
func countOnce(db *DB, isNew bool) (err error) {
	if db == nil {
		return nil
	}
	if isNew {
		err = db.Put([]byte("n"), []byte("0"), nil)
	}
	return errors.Join(err, increment(db, "n"), db.Close())
}

// A program opens the database, or else creates it. Another machine creates it in between.
func TestOpenOrElseCreate(t *testing.T) {
	for name, test := range map[string]struct {
		next      *opt.Options
		wantExist bool
	}{
		"creates":       {nil, true},
		"keeps polling": {&opt.Options{ErrorIfMissing: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			onNewMachines(t, 1, func(t *testing.T, m *machines) {
				late, path := m.replicas[0], m.path(0, "db")
				if _, err := late.openFile(path, &opt.Options{ErrorIfMissing: true}); !os.IsNotExist(err) {
					t.Fatalf("got %v, want an error for os.IsNotExist", err)
				}

				m.restart(0) // stands for the other machine
				require.NoError(t, countOnce(m.openOne(0, nil), true))
				require.NoError(t, os.RemoveAll(path))

				db, err := late.openFile(path, test.next)
				if os.IsExist(err) != test.wantExist {
					t.Errorf("the next OpenFile: got %v, want os.IsExist to be %v", err, test.wantExist)
				}

				require.NoError(t, countOnce(db, false))
				db, err = late.openFile(path, nil)
				require.NoError(t, errors.Join(err, countOnce(db, false)))
			})
		})
	}
}

// Without WaitActive, a warning tells of the danger. It needs both a missing path and keys.
func TestWarningOfMissingPath(t *testing.T) {
	onNewMachines(t, 1, func(t *testing.T, m *machines) {
		for _, step := range []struct {
			name                      string
			remove, waitActive, warns bool
		}{
			{name: "a new database"},
			{name: "a marker"},
			{name: "a missing path", remove: true, warns: true},
			{name: "WaitActive", remove: true, waitActive: true},
		} {
			var log strings.Builder
			m.replicas[0].logger = slog.New(slog.NewTextHandler(&log, nil))
			if step.remove {
				require.NoError(t, os.RemoveAll(m.path(0, "db")))
			}
			if step.waitActive {
				require.NoError(t, m.waitActive(t.Context(), 0))
			}

			require.NoError(t, countOnce(m.openOne(0, nil), false))
			if strings.Contains(log.String(), "call leveldb.WaitActive") != step.warns {
				t.Errorf("%s: got the log %q, want a warning: %v", step.name, log.String(), step.warns)
			}
		}
	})
}

// After WaitActive, the marker says whether the database exists. OpenFile's options test for it.
func TestPathAfterWaitActive(t *testing.T) {
	testmode.OnlyFull(t)
	mkdir := func(m *machines) { require.NoError(m.t, os.MkdirAll(m.path(0, "db"), 0o755)) }
	keysElsewhere := func(m *machines) {
		require.NoError(m.t, countOnce(m.openOne(0, nil), true))
		require.NoError(m.t, os.RemoveAll(m.path(0, "db")))
	}

	for name, test := range map[string]struct {
		prepare              func(*machines)
		wantPath, wantMarker bool
	}{
		"nothing":                  {prepare: func(*machines) {}},
		"an empty directory":       {prepare: mkdir, wantPath: true},
		"a goleveldb without keys": {prepare: func(m *machines) { m.fill(0, "db") }, wantPath: true},
		"a goleveldb": {
			prepare:    func(m *machines) { m.fill(0, "db", "k") },
			wantPath:   true,
			wantMarker: true,
		},
		"a marker without keys": {
			prepare:    func(m *machines) { closeAll(m.t, m.mustOpen("db")) },
			wantPath:   true,
			wantMarker: true,
		},
		"keys": {prepare: keysElsewhere, wantPath: true, wantMarker: true},
		"keys and an empty directory": {
			prepare:    func(m *machines) { keysElsewhere(m); mkdir(m) },
			wantPath:   true,
			wantMarker: true,
		},
	} {
		for _, active := range []Active{ActiveOne, ActiveAll} {
			t.Run(name+"/"+string(active), func(t *testing.T) {
				onNewMachines(t, 1, func(t *testing.T, m *machines) {
					r, path := m.replicas[0], m.path(0, "db")
					r.exclusive = active == ActiveOne
					test.prepare(m)

					require.NoError(t, m.waitActive(t.Context(), 0))
					if isDir(path) != test.wantPath || isMarker(path) != test.wantMarker {
						t.Errorf("got path=%v and marker=%v, want %v and %v",
							isDir(path), isMarker(path), test.wantPath, test.wantMarker)
					}

					refused, isExpected := []opt.Options{{ErrorIfMissing: true}, {ReadOnly: true}}, os.IsNotExist
					if test.wantMarker {
						refused, isExpected = []opt.Options{{ErrorIfExist: true}}, os.IsExist
					}
					for _, o := range refused {
						if _, err := r.openFile(path, &o); !isExpected(err) {
							t.Errorf("%+v: got %v with marker=%v", o, err, test.wantMarker)
						}
					}

					if got, want := len(m.lockQueue(0)), map[Active]int{ActiveOne: 1}[active]; got != want {
						t.Errorf("after OpenFile has failed, %d machines have the lock, want %d", got, want)
					}

					require.NoError(t, countOnce(m.openOne(0, nil), false))
					wantRefused(t, path)
				})
			})
		}
	}
}

// onWaitingMachines runs a test once WaitActive has returned on one of three machines. The others
// wait until their ctx is canceled, and then send their result.
func onWaitingMachines(
	t *testing.T, test func(t *testing.T, m *machines, active int, cancel [3]context.CancelFunc, results <-chan error),
) {
	onNewMachines(t, 3, func(t *testing.T, m *machines) {
		var cancel [3]context.CancelFunc
		var waiting sync.WaitGroup
		defer waiting.Wait()

		first, results := make(chan int, 3), make(chan error, 3)
		for i := range cancel {
			var ctx context.Context
			ctx, cancel[i] = context.WithCancel(t.Context())
			defer cancel[i]()
			waiting.Go(func() { results <- m.waitActive(ctx, i); first <- i })
		}

		require.NoError(t, <-results)
		active := <-first
		time.Sleep(time.Second)
		test(t, m, active, cancel, results)
	})
}

// The lock of WaitActive outlives its context, and stays until Close, even with a read-only handle.
func TestWaitActiveKeepsLock(t *testing.T) {
	testmode.OnlyFull(t)
	onWaitingMachines(t, func(
		t *testing.T, m *machines, active int, cancel [3]context.CancelFunc, results <-chan error,
	) {
		cancel[active]()
		require.NoError(t, m.member(active).Put([]byte("k"), nil, nil))
		require.NoError(t, m.member(active).ensureMarker(t.Context()))
		time.Sleep(2 * defaultLockTTL)

		begun := time.Now()
		require.NoError(t, m.waitActive(t.Context(), active))
		db := m.openOne(active, &opt.Options{ReadOnly: true})
		require.NoError(t, m.waitActive(t.Context(), active))
		if took := time.Since(begun); took > 0 {
			t.Errorf("OpenFile and further calls of WaitActive took %v, want 0", took)
		}

		if _, err := m.replicas[active].openFile(m.path(active, "db"), nil); !errors.Is(err, skiff.ErrInUse) {
			t.Errorf("a second OpenFile: got %v, want ErrInUse", err)
		}

		time.Sleep(2 * defaultLockTTL)
		if err := db.Put(nil, nil, nil); err != ErrReadOnly || len(results) > 0 {
			t.Errorf("got %v and %d more active machines, want ErrReadOnly and none", err, len(results))
		}

		require.NoError(t, db.Close())
		require.NoError(t, <-results)
	})
}

// A path that cannot be read is not a missing database, which the program would initialize.
func TestUnreadableMarkerIsNotMissing(t *testing.T) {
	loop := filepath.Join(t.TempDir(), "loop")
	require.NoError(t, os.Symlink(loop, loop))
	m := &member{path: filepath.Join(loop, "db")}
	if err := m.checkMarker(openMode{mustExist: true}); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("got %v, want ELOOP", err)
	}
}

func TestCanceledWaitActive(t *testing.T) {
	onWaitingMachines(t, func(
		t *testing.T, m *machines, active int, cancel [3]context.CancelFunc, results <-chan error,
	) {
		passive := (active + 1) % 3
		node := m.member(passive).node

		concurrent, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if err := m.waitActive(concurrent, passive); !errors.Is(err, context.DeadlineExceeded) ||
			len(m.lockQueue(active)) != 3 {
			t.Errorf("a concurrent call: got %v and a queue of %d, want a timeout and 3", err, len(m.lockQueue(active)))
		}

		cancel[passive]()
		if err := <-results; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		if n := len(m.lockQueue(active)); n != 2 || node.Err() == nil || isDir(m.path(passive, "db")) {
			t.Errorf("got a queue of %d, the node's error %v and path=%v; want 2, a stopped node and false",
				n, node.Err(), isDir(m.path(passive, "db")))
		}
	})
}

// WaitActive can be canceled while the other machines have not started.
func TestCanceledWaitActiveWithoutQuorum(t *testing.T) {
	onNewMachines(t, 3, func(t *testing.T, m *machines) {
		cause := errors.New("a signal")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Second, cause)
		defer cancel()
		if err := m.waitActive(ctx, 0); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, cause) ||
			m.member(0) != nil {
			t.Errorf("got %v and a running member: %v; want the context's error and cause, and false",
				err, m.member(0) != nil)
		}
	})
}

// A machine can lose the database before it calls OpenFile.
func TestLossAfterWaitActive(t *testing.T) {
	onNewMachines(t, 1, func(t *testing.T, m *machines) {
		require.NoError(t, m.waitActive(t.Context(), 0))
		require.NoError(t, revokeLeases(t.Context(), m.member(0).node.DB()))
		<-m.replicas[0].lost

		_, openErr := m.replicas[0].openFile(m.path(0, "db"), nil)
		for _, err := range []error{openErr, m.waitActive(t.Context(), 0)} {
			if err == nil || !strings.Contains(err.Error(), "has lost the database") {
				t.Errorf("got %v, want the loss", err)
			}
		}
	})
}

func revokeLeases(ctx context.Context, db *skiff.DB) error {
	for l, err := range db.Leases().All(ctx) {
		if err := errors.Join(err, db.Leases().Revoke(ctx, l.ID)); err != nil {
			return err
		}
	}
	return nil
}

// A read-only handle has no lock, which WaitActive must not hide.
func TestWaitActiveAfterReadOnlyOpen(t *testing.T) {
	onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
		defer closeAll(t, []*DB{m.openOne(0, &opt.Options{ReadOnly: true})})
		if err := m.waitActive(t.Context(), 0); !errors.Is(err, skiff.ErrInUse) {
			t.Errorf("got %v, want ErrInUse", err)
		}
	})
}

// A standby that is started without its configuration must not serve a new, empty database.
func TestStandbyGetsAMarkerWithTheFirstKey(t *testing.T) {
	onWaitingMachines(t, func(t *testing.T, m *machines, active int, _ [3]context.CancelFunc, _ <-chan error) {
		standby, db := m.path((active+1)%3, "db"), m.openOne(active, nil)
		time.Sleep(3 * probeInterval)
		if isDir(standby) {
			t.Error("the standby's path exists, although the database has no keys")
		}

		require.NoError(t, db.Put([]byte("k"), nil, nil))
		time.Sleep(3 * probeInterval)
		wantRefused(t, standby)
		require.NoError(t, db.Close())
	})
}

func TestAdviceAfterRelocation(t *testing.T) {
	onNewMachines(t, 1, func(t *testing.T, m *machines) {
		const moved = "/ip4/10.9.0.1/tcp/9163"
		r, path := m.replicas[0], m.path(0, "db")
		require.NoError(t, countOnce(m.openOne(0, nil), true))

		moves := map[string]string{address.WithGroup(r.address, "db"): address.WithGroup(moved, "db")}
		_, err := skiff.Relocate(t.Context(), filepath.Join(r.options.Dir, "db"), moves)
		require.NoError(t, err)
		r.address, r.options.Peers, r.options.Transport = moved, []string{moved}, memnet.New().Host(moved)
		m.restart(0)

		_, err = m.replicas[0].openFile(path, nil)
		if err == nil || !strings.Contains(err.Error(), "was relocated, recovered or restored, delete the marker") {
			t.Fatalf("got %v, want the advice to delete the marker", err)
		}

		require.NoError(t, os.RemoveAll(path))
		db := m.openOne(0, nil)
		defer closeAll(t, []*DB{db})
		if n, err := countOf(db, "n"); n != 1 {
			t.Errorf("the counter is at %d, %v, want 1", n, err)
		}
	})
}
