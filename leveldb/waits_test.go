package leveldb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// clusterCalls returns a call of each kind that needs a quorum.
func clusterCalls(t *testing.T, db *DB) map[string]func() error {
	t.Helper()
	k := []byte("k")
	require.NoError(t, db.Put(k, nil, nil))
	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	require.NoError(t, tr.Put([]byte("committed"), nil, nil))

	return map[string]func() error{
		"get": func() error { _, err := db.Get(k, nil); return err },
		"has": func() error { _, err := db.Has(k, nil); return err },
		"iterator": func() error {
			it := db.NewIterator(nil, nil)
			defer it.Release()
			it.First()
			return it.Error()
		},
		"snapshot": func() error {
			s, err := db.GetSnapshot()
			if err == nil {
				s.Release()
			}
			return err
		},
		"transaction": func() error {
			tr, err := db.OpenTransaction()
			if err == nil {
				tr.Discard()
			}
			return err
		},
		"write: put":    func() error { return db.Put([]byte("put"), nil, nil) },
		"write: delete": func() error { return db.Delete([]byte("deleted"), nil) },
		"write: batch":  func() error { b := MakeBatch(1); b.Put([]byte("batch"), nil); return db.Write(b, nil) },
		"write: commit": tr.Commit,
	}
}

// callResult is what a call has returned, and when.
type callResult struct {
	err error
	at  time.Time
}

// startCalls starts calls concurrently. results waits for them.
func startCalls(calls map[string]func() error) (results func() map[string]callResult) {
	var mu sync.Mutex
	var running sync.WaitGroup
	all := map[string]callResult{}
	for name, call := range calls {
		running.Go(func() {
			err := call()
			mu.Lock()
			defer mu.Unlock()
			all[name] = callResult{err, time.Now()}
		})
	}
	return func() map[string]callResult { running.Wait(); return all }
}

// wantEnded checks the error of a call that Close or a loss has ended. An error that leaves the
// outcome open must not match ErrClosed, which means that nothing was applied.
func wantEnded(t *testing.T, name string, err error) {
	t.Helper()
	wasSent := strings.HasPrefix(name, "write: ") && errors.Is(err, skiff.ErrUnknownOutcome) &&
		!errors.Is(err, ErrClosed)
	if err != ErrClosed && !wasSent {
		t.Errorf("%s: got %v, want ErrClosed, or ErrUnknownOutcome for a sent write", name, err)
	}
}

func longFailover(c *trio, i int) { c.replicas[i].lockTTL = time.Minute }

// Calls wait through an outage that the lock survives, even if the program has limited the retries.
func TestCallsWaitThroughOutage(t *testing.T) {
	prepare := func(c *trio, i int) {
		longFailover(c, i)
		c.replicas[i].options.RetryCount = 3
	}

	onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
		calls := clusterCalls(t, p.DB)
		c.split()
		time.AfterFunc(25*time.Second, c.network.Heal)
		for name, r := range startCalls(calls)() {
			if r.err != nil {
				t.Errorf("%s: got %v, want it to wait and succeed", name, r.err)
			}
		}
	})
}

// A handle without the lock waits too.
func TestReadOnlyHandleWaits(t *testing.T) {
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		require.NoError(t, p.Put([]byte("k"), []byte("v"), nil))
		require.NoError(t, p.Close())
		reader := c.openOne(p.machine, &opt.Options{ReadOnly: true})

		c.split()
		time.AfterFunc(25*time.Second, c.network.Heal)
		clustertest.WantValue(t, reader, "k", "v")

		c.split()
		results := startCalls(map[string]func() error{
			"get": func() error { _, err := reader.Get(nil, nil); return err },
		})
		time.Sleep(time.Second)
		require.NoError(t, reader.Close())
		if err := results()["get"].err; err == nil || errors.Is(err, ErrNotFound) {
			t.Errorf("a get during Close: got %v, want a failure", err)
		}
	})
}

// A program that sets RequestTimeout gets its timeouts, and keeps the database.
func TestRequestTimeout(t *testing.T) {
	const timeout = 3 * time.Second
	prepare := func(c *trio, i int) {
		longFailover(c, i)
		c.replicas[i].options.RequestTimeout = timeout
	}

	onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
		calls := clusterCalls(t, p.DB)
		time.Sleep(2 * timeout) // the age of the transaction does not count

		c.split()
		begun := time.Now()
		for name, r := range startCalls(calls)() {
			if took := r.at.Sub(begun); !errors.Is(r.err, context.DeadlineExceeded) || took != timeout {
				t.Errorf("%s: got %v after %v, want a timeout after %v", name, r.err, took, timeout)
			}
		}

		c.network.Heal()
		require.NoError(t, p.node.ReadConsensus(t.Context()))
		require.NoError(t, p.Put([]byte("k"), nil, nil))
	})
}

func TestCloseEndsWaitingCalls(t *testing.T) {
	for _, timeout := range []time.Duration{0, time.Hour} {
		t.Run(fmt.Sprint("RequestTimeout=", timeout), func(t *testing.T) {
			prepare := func(c *trio, i int) { c.replicas[i].options.RequestTimeout = timeout }
			onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
				calls := clusterCalls(t, p.DB)

				c.split()
				results := startCalls(calls)
				time.Sleep(3 * time.Second)
				refused := startCalls(map[string]func() error{
					"put while draining": func() error { time.Sleep(drainTimeout / 2); return p.Put(nil, nil, nil) },
					"put while stopping": func() error { time.Sleep(drainTimeout + 1); return p.Put(nil, nil, nil) },
				})

				require.NoError(t, p.Close())
				closed := time.Now()

				wantEndAfter := func(want time.Duration, results map[string]callResult) {
					for name, r := range results {
						wantEnded(t, name, r.err)
						if got := r.at.Sub(closed); got != want {
							t.Errorf("%s has returned %v after Close, want %v", name, got, want)
						}
					}
				}
				wantEndAfter(0, startCalls(calls)())
				wantEndAfter(exitGrace, results())
				wantEndAfter(exitGrace, refused())

				if err := p.Close(); err != ErrClosed || p.isLost() {
					t.Errorf("a second Close: got %v and lost=%v, want ErrClosed and false", err, p.isLost())
				}
			})
		})
	}
}

// As in goleveldb, a write that overlaps the Close of a healthy database either succeeds, or fails
// with ErrClosed and is not stored.
func TestCloseDrainsWrites(t *testing.T) {
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		c.network.SetLinks(memnet.Link{Delay: 10 * time.Millisecond})

		var writers sync.WaitGroup
		acknowledged := make([]int, 8)
		for w := range acknowledged {
			writers.Go(func() {
				for ; ; acknowledged[w]++ {
					if err := p.Put(fmt.Append(nil, w), fmt.Append(nil, acknowledged[w]+1), nil); err != nil {
						wantEnded(t, "put", err)
						return
					}
				}
			})
			time.Sleep(53 * time.Millisecond)
		}

		require.NoError(t, p.Close())
		writers.Wait()

		next := c.nextActive(time.Minute)
		for w, want := range acknowledged {
			clustertest.WantValue(t, next, fmt.Sprint(w), fmt.Sprint(want))
		}
	})
}

// Whatever causes a loss, no call fails until the program has had a second to exit on Lost. A Close
// on its way out does not release the calls.
func TestNoCallFailsBeforeExit(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		cause    func(*trio, activeProcess)
		releases bool // the machine can release its lock, and does so before Lost
	}{
		"no quorum": {cause: func(c *trio, _ activeProcess) { c.split() }},
		"damage": {
			cause:    func(c *trio, p activeProcess) { c.disks[p.machine].FailTables(coldValue, syscall.EIO) },
			releases: true,
		},
		"hung disk": {cause: func(c *trio, p activeProcess) { c.disks[p.machine].Freeze() }, releases: true},
		"stopped node": {cause: func(c *trio, p activeProcess) {
			require.NoError(c.t, c.nodes[p.passive(1)].Load().Leave(c.t.Context(), p.node.Address()))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			onTrio(t, (*trio).simulateDisk, func(t *testing.T, c *trio, p activeProcess) {
				defer c.disks[p.machine].Thaw()
				storeCold(t, p.DB, p.node)

				calls := callsOf(t, p.DB)
				maps.Copy(calls, clusterCalls(t, p.DB))
				delete(calls, "write: commit") // it cannot be repeated
				calls["compact"] = func() error {
					return p.CompactRange(util.Range{Start: []byte("y"), Limit: []byte("z")})
				}
				calls["cold get"] = func() error { _, err := p.Get([]byte(coldKey), nil); return err }
				for name, call := range calls {
					calls[name] = func() error { return repeatUntilError(call) }
				}

				test.cause(c, p)
				results := startCalls(calls)
				<-p.lost
				lostAt := time.Now()

				if err := p.Close(); err != ErrClosed || time.Since(lostAt) > 0 {
					t.Errorf("Close: got %v after %v, want ErrClosed at once", err, time.Since(lostAt))
				}
				if test.releases {
					c.network.Down(c.replicas[p.machine].address) // the program exits
					c.nextActive(defaultLockTTL / 2)
				}

				for name, r := range results() {
					wantEnded(t, name, r.err)
					if after := r.at.Sub(lostAt); after != exitGrace {
						t.Errorf("%s has failed %v after Lost, want %v", name, after, exitGrace)
					}
				}
			})
		})
	}
}

func repeatUntilError(call func() error) error {
	for ; ; time.Sleep(exitGrace / 2) {
		if err := call(); err != nil {
			return err
		}
	}
}

// Lost does not wait for a quorum: at once if the lock has expired, and otherwise after the attempt
// to release it.
func TestLostIsNotDelayed(t *testing.T) {
	for name, test := range map[string]struct {
		await func(*activeMember)
		want  time.Duration
	}{
		"expired":    {func(a *activeMember) { <-a.activeLock.Context().Done() }, 0},
		"still held": {func(a *activeMember) { a.end(errRepairable) }, releaseTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
				c.split()
				test.await(p.backend.(*activeMember))
				begun := time.Now()
				<-p.lost
				if took := time.Since(begun); took != test.want {
					t.Errorf("Lost came %v after the loss, want %v", took, test.want)
				}
			})
		})
	}
}

// An error that goleveldb cannot return gives up the database, before the program can misread it.
func TestUnexpectedErrorLosesDatabase(t *testing.T) {
	testmode.OnlyFull(t)
	for err, wantLost := range map[error]bool{
		ErrSnapshotReleased: false, skiff.ErrReadFailed: false, skiff.ErrNoSpace: false, skiff.ErrConflict: false,
		skiff.ErrNoLeader: true, skiff.ErrTooManyWriters: true, context.DeadlineExceeded: true,
		fmt.Errorf("%w: %w", skiff.ErrFailed, skiff.ErrCorrupt): true,
	} {
		t.Run(err.Error(), func(t *testing.T) {
			onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
				a := m.openOne(0, nil).backend.(*activeMember)
				defer a.stop()

				want := map[bool]error{false: err, true: ErrClosed}[wantLost]
				if got := a.read(func() error { return err }); got != want || isClosed(a.replica.lost) != wantLost {
					t.Errorf("got %v and lost=%v, want %v and %v", got, isClosed(a.replica.lost), want, wantLost)
				}
			})
		})
	}
}

// A program's own mistakes do not cost it the database.
func TestMisuseKeepsDatabase(t *testing.T) {
	onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
		db := m.openOne(0, nil)
		inverted := util.Range{Start: []byte("z"), Limit: []byte("a")}

		s, err := db.GetSnapshot()
		require.NoError(t, err)
		s.Release()
		tr, err := db.OpenTransaction()
		require.NoError(t, err)
		it := tr.NewIterator(&inverted, nil)
		it.Release()
		tr.Discard()

		for name, test := range map[string]struct {
			call func() error
			want error
		}{
			"an unknown property": {func() error { _, err := db.GetProperty("nosuch"); return err }, ErrNotFound},
			"an inverted range":   {func() error { _, err := db.SizeOf([]util.Range{inverted}); return err }, nil},
			"a released snapshot": {func() error { return s.NewIterator(nil, nil).Error() }, ErrSnapshotReleased},
			"a released iterator": {func() error { it.Next(); return it.Error() }, ErrIterReleased},
			"a finished transaction": {func() error {
				return tr.NewIterator(nil, nil).Error()
			}, skiff.ErrTransactionDone},
			"a second commit": {tr.Commit, skiff.ErrTransactionDone},
			"a large key": {func() error {
				return db.Put(make([]byte, 1<<20), nil, nil)
			}, skiff.ErrTooLarge},
		} {
			if err := test.call(); !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", name, err, test.want)
			}
		}

		require.NoError(t, db.Close())
	})
}

// A program that takes a failed Get for a missing key keeps its counter through any stall.
func TestCounterSurvivesStall(t *testing.T) {
	testmode.OnlyFull(t)
	for _, s := range []struct {
		disk               bool // otherwise the network
		failover, duration time.Duration
	}{
		{failover: defaultLockTTL, duration: 12 * time.Second},
		{failover: defaultLockTTL, duration: 20 * time.Second},
		{failover: time.Minute, duration: 35 * time.Second},
		{disk: true, failover: defaultLockTTL, duration: 15 * time.Second},
		{disk: true, failover: defaultLockTTL, duration: 35 * time.Second},
	} {
		for _, reads := range []skiff.Consistency{skiff.LinearizableReads, skiff.LeaseReads} {
			t.Run(fmt.Sprintf("disk=%v/failover=%v/%v/%v", s.disk, s.failover, s.duration, reads), func(t *testing.T) {
				prepare := func(c *trio, i int) {
					c.simulateDisk(i)
					c.replicas[i].reads, c.replicas[i].lockTTL = reads, s.failover
				}

				onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
					require.NoError(t, p.Put([]byte("n"), []byte("1000"), nil))

					disk := c.disks[p.machine]
					if s.disk {
						disk.Freeze()
					} else {
						c.split()
					}
					time.AfterFunc(s.duration, func() {
						disk.Thaw()
						c.network.Heal()
					})

					for end := time.Now().Add(s.duration + 10*time.Second); time.Now().Before(end); time.Sleep(700 * time.Millisecond) {
						incrementCarelessly(p.DB)
					}

					if p.isLost() {
						p = c.nextActive(2 * time.Minute)
					}
					if n, err := countOf(p, "n"); err != nil || n < 1000 {
						t.Errorf("the counter has gone from 1000 to %d, %v, want at least 1000", n, err)
					}
				})
			})
		}
	}
}

// incrementCarelessly takes any error for a missing key, and ignores write errors. It returns the
// value that it believes to have stored.
func incrementCarelessly(db *DB) int {
	text, _ := db.Get([]byte("n"), nil)
	n, _ := strconv.Atoi(string(text))
	_ = db.Put([]byte("n"), []byte(strconv.Itoa(n+1)), nil)
	return n + 1
}
