package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// supervise restarts a mirror whenever it stops, like systemd. stop cancels that, and returns the
// errors of the runs.
func (p *pair) supervise(source *skiff.DB, o mirror.Options) (stop func() []error) {
	ctx, cancel := context.WithCancel(p.ctx)
	var errs []error
	var running sync.WaitGroup

	running.Go(func() {
		for ctx.Err() == nil {
			errs = append(errs, mirror.Run(ctx, source, mirror.Cluster(p.target), o))
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	})

	return func() []error { cancel(); running.Wait(); return errs }
}

// state returns the status of the only mirror into the target.
func (p *pair) state() mirror.Status {
	p.t.Helper()
	all, err := mirror.Statuses(p.ctx, mirror.Cluster(p.target))
	if err != nil || len(all) != 1 {
		p.t.Fatalf("got %+v, %v, want one mirror", all, err)
	}
	return all[0]
}

// The status shows when a mirror stopped, or why it is stalled.
func TestStatusOfStoppedMirror(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		require.NoError(p.t, p.once(mirror.Options{}))
		ended := time.Now()
		time.Sleep(time.Second)
		if s := p.state(); s.Stopped.Sub(ended).Abs() > time.Second {
			p.t.Errorf("after a run with Once: got %+v, want Stopped at the end of the run", s)
		}

		stop := p.start(mirror.Options{})
		time.Sleep(time.Minute)
		if s := p.state(); !s.Stopped.IsZero() || s.Trouble != nil {
			p.t.Errorf("while it runs: got %+v, want running without an error", s)
		}

		p.from.Kill(0)
		time.Sleep(time.Minute)
		if s := p.state(); !s.Stopped.IsZero() || s.Trouble == nil {
			p.t.Errorf("while its source is down: got %+v, want running with an error", s)
		}

		_ = stop()
		time.Sleep(10 * time.Minute)
		if s := p.state(); time.Since(s.Stopped).Round(time.Minute) != 10*time.Minute {
			p.t.Errorf("ten minutes later: got %+v, want stopped ten minutes ago", s)
		}
	})
}

// A source without a quorum still responds, but delivers no changes. The status gives the reason,
// also during the initial copy.
func TestSourceWithoutQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	for _, rate := range []int64{0, 10 << 10} { // with a rate, the copy takes minutes
		t.Run(fmt.Sprint("rate ", rate), func(t *testing.T) {
			run(t, 3, func(p *pair) {
				for i := range 20 {
					p.put(p.source, fmt.Sprint(i), string(payload.Incompressible(100<<10)))
				}
				stop := p.start(mirror.Options{Rate: rate})
				time.Sleep(20 * time.Second)
				if s := p.state(); s.Copying != (rate > 0) || s.Trouble != nil {
					p.t.Errorf("before: %+v, want Copying = %t and no trouble", s, rate > 0)
				}

				p.from.Kill(0)
				p.from.Kill(1)
				time.Sleep(time.Minute)
				if s := p.state(); !s.Stopped.IsZero() || s.Trouble == nil ||
					!strings.Contains(s.Trouble.Error(), "2 of 3 voters") {
					p.t.Errorf("without quorum: got %+v, want running, with an error that names 2 of 3 voters", s)
				}

				p.from.Restart(0)
				time.Sleep(time.Minute)
				if s := p.state(); s.Trouble != nil {
					p.t.Errorf("afterwards: got %+v, want no error", s)
				}

				_ = stop()
			})
		})
	}
}

// A source that has a quorum can be mirrored, even if it is not ready because of ReadyVoters.
func TestSourceThatIsNotReady(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 3, func(p *pair) {
		p.from = skifftest.New(p.t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.ReadyVoters = 3 }))
		p.source = p.from.Client()
		stop := p.start(mirror.Options{})

		p.from.Kill(0)
		time.Sleep(time.Minute)
		p.put(p.source, "a", "1")
		p.wantSame("")

		if s := p.state(); s.Trouble != nil {
			p.t.Errorf("got %+v, want no error", s)
		}
		_ = stop()
	})
}

// Verify reports a restored source, because the changes since the copy's version are unknown.
func TestVerifyWithRestoredSource(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		require.NoError(p.t, p.once(mirror.Options{}))

		restored := skifftest.New(p.t, 1).Client()
		p.put(restored, "a", "1")

		_, err := mirror.Verify(p.ctx, restored, mirror.Cluster(p.target), mirror.Options{})
		if !errors.Is(err, mirror.ErrRestored) || errors.Is(err, skiff.ErrCursor) {
			p.t.Errorf("got %v, want ErrRestored, and not ErrCursor", err)
		}
	})
}

// A mirror follows the deletion of all keys, but stops if the source is replaced by an empty
// cluster.
func TestEmptySource(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1", "b", "2")
		stop := p.start(mirror.Options{})
		p.wantSame("")

		require.NoError(p.t, p.source.Delete([]byte("a"), nil))
		require.NoError(p.t, p.source.Delete([]byte("b"), nil))
		p.wantSame("")
		p.wantTarget(map[string]string{})

		p.put(p.source, "c", "3")
		p.wantSame("")
		_ = stop()

		p.source = skifftest.New(p.t, 1).Client()
		if _, stops := errors.AsType[*mirror.DifferenceError](p.once(mirror.Options{})); !stops {
			p.t.Error("a lost source does not stop the mirror")
		}
		p.wantTarget(map[string]string{"c": "3"})
	})
}

// If two clusters are mirrored into one prefix by mistake, the first keeps the range until its
// mirror stops.
func TestSecondSource(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		second := skifftest.New(p.t, 1).Client()
		for i := range 20 {
			p.put(p.source, fmt.Sprint(i), "same")
			p.put(second, fmt.Sprint(i), "same")
		}
		p.put(second, "only there", "") // a new key does not stop a comparison

		from := func() string {
			p.t.Helper()
			found, err := p.target.Has([]byte("only there"), nil)
			require.NoError(p.t, err)
			if found {
				return "second"
			}
			return "first"
		}

		stopFirst := p.supervise(p.source, mirror.Options{})
		p.wantSame("")

		stopSecond := p.supervise(second, mirror.Options{})
		for range 120 {
			time.Sleep(time.Second)
			if got := from(); got != "first" {
				p.t.Fatalf("the replica has the data of the %s source, want the first", got)
			}
		}

		if errs := stopFirst(); len(errs) != 1 {
			p.t.Errorf("the first mirror was interrupted: got the errors %v, want exactly one", errs)
		}
		time.Sleep(time.Minute)
		if got := from(); got != "second" {
			p.t.Errorf("after the first mirror stopped, the replica has the data of the %s source, want the second",
				got)
		}
		if errs := stopSecond(); !errors.Is(errs[0], mirror.ErrOverlap) {
			p.t.Errorf("the second mirror: got %v, want mirror.ErrOverlap", errs[0])
		}
	})
}

// If two clusters are mirrored into one prefix periodically, the second is also refused between the
// runs of the first.
func TestSecondSourceBetweenRuns(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		db, err := leveldb.Open(storage.NewMemStorage(), nil)
		require.NoError(p.t, err)
		defer time.Sleep(time.Minute) // a goleveldb goroutine briefly outlives Close
		defer db.Close()

		const every = 30 * time.Second
		second := skifftest.New(p.t, 1).Client()
		p.put(p.source, "a", "1")
		p.put(second, "a", "1")

		for name, target := range map[string]func() mirror.Target{ // a new Target per run simulates a new process
			"cluster": func() mirror.Target { return mirror.Cluster(p.target) },
			"leveldb": func() mirror.Target { return mirror.LevelDB(db) },
		} {
			once := func(source *skiff.DB) error {
				return mirror.Run(p.ctx, source, target(), mirror.Options{Once: true, Every: every})
			}

			require.NoError(p.t, once(p.source))
			p.put(p.source, "a", "1")
			time.Sleep(3 * every)
			require.NoError(p.t, once(p.source))

			time.Sleep(every)
			if err := once(second); !errors.Is(err, mirror.ErrOverlap) {
				p.t.Errorf("%s: a second source between two runs: got %v, want mirror.ErrOverlap", name, err)
			}

			time.Sleep(every)
			if err := once(second); err != nil {
				p.t.Errorf("%s: when the first mirror has ended: %v", name, err)
			}
		}
	})
}

// A mirror has stopped permanently, and its machine's clock was a day ahead. If it ran
// periodically, the error explains how another source can take over. Otherwise another source takes
// over without help.
func TestSecondSourceAfterWrongClock(t *testing.T) {
	run(t, 1, func(p *pair) {
		second := skifftest.New(p.t, 1).Client()
		p.put(p.source, "a", "1")
		p.put(second, "a", "1")
		signs := p.target.Extension("mirrors")
		for _, every := range []time.Duration{0, time.Minute} {
			require.NoError(p.t, p.once(mirror.Options{Every: every, OnDifference: mirror.Replace}))
			sign, err := signs.Get([]byte("life/"), nil)
			require.NoError(p.t, err)
			now := time.Now()
			day := func(t time.Time) []byte { return []byte(t.Format(`"At":"2006-01-02`)) }
			require.NoError(p.t, signs.Put([]byte("life/"),
				bytes.Replace(sign, day(now), day(now.AddDate(0, 0, 1)), 1), nil))

			err = mirror.Run(p.ctx, second, mirror.Cluster(p.target), mirror.Options{Once: true})
			if every == 0 {
				require.NoError(p.t, err)
				continue
			}
			if !errors.Is(err, mirror.ErrOverlap) || !strings.Contains(err.Error(), "promote") {
				p.t.Errorf("got %v, want ErrOverlap with 'promote'", err)
			}
			require.NoError(p.t, mirror.Promote(p.ctx, mirror.Cluster(p.target), nil, false))
			p.source = second
			require.NoError(p.t, p.onceConfirmed(mirror.Options{OnDifference: mirror.Replace}))
		}
	})
}

// While its first copy waits for space, a mirror holds no snapshot of the target. A snapshot would
// keep compactions from freeing the space of deleted keys.
func TestCopyIntoFullTargetHoldsNoSnapshot(t *testing.T) {
	testmode.OnlyFull(t)
	for name, free := range map[string]int64{"below the reserve": 900 << 10, "near zero": 1} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.put(p.source, "a", "1")
				p.to.SetDiskFree(0, free)
				time.Sleep(2 * time.Second)
				_ = p.target.Delete([]byte("none"), nil) // makes the leader poll its disk

				stop := p.start(mirror.Options{})
				time.Sleep(time.Minute)
				if views := p.to.Node(0).Stats().Views.Clients; views.Oldest > 10*time.Second {
					p.t.Errorf("the target's views are %+v, want none older than 10s", views)
				}
				p.wantTarget(map[string]string{})

				p.to.HealDisk(0)
				p.wantSame("")
				if err := stop(); !errors.Is(err, context.Canceled) {
					p.t.Errorf("the mirror has stopped with %v, want context.Canceled", err)
				}
			})
		})
	}
}

// The source's clock does not decide how recent the copy looks.
func TestSourceClockIsAhead(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.from.SetClock(0, time.Hour)
		p.from.Stop(0)
		p.from.Restart(0)
		stop := p.start(mirror.Options{})
		time.Sleep(10 * time.Second)
		p.put(p.source, "a", "1")
		time.Sleep(10 * time.Second)

		_ = stop()
		time.Sleep(time.Minute)
		if lag := time.Since(p.state().Current); lag < time.Minute {
			t.Errorf("a minute after the mirror has stopped, its lag is %v, want at least 1m", lag)
		}
	})
}
