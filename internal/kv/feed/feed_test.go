package feed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// memory is an in-memory Source.
type memory struct {
	mu      sync.Mutex
	applied uint64
	first   uint64 // oldest index in the local log
	others  uint64 // oldest index at other members
	commits map[uint64]*Commit
	grown   chan struct{}
	takes   time.Duration // duration of each Read
	reads   int           // calls of Read
	fetched int           // calls of Fetch
}

func newMemory() *memory {
	return &memory{first: 1, commits: map[uint64]*Commit{}, grown: make(chan struct{})}
}

// apply applies an entry that writes some names.
func (m *memory) apply(names ...string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied++
	if len(names) > 0 {
		c := &Commit{Index: m.applied}
		for _, name := range names {
			c.Changes = append(c.Changes, Change{Name: []byte(name), Value: fmt.Append(nil, m.applied)})
		}
		m.commits[m.applied] = c
	}
	close(m.grown)
	m.grown = make(chan struct{})
}

func (m *memory) Applied() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied
}

func (m *memory) Advanced(index uint64) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.applied >= index {
		c := make(chan struct{})
		close(c)
		return c
	}
	return m.grown
}

func (m *memory) Read(index uint64) (*Commit, error) {
	time.Sleep(m.takes)
	m.mu.Lock()
	defer m.mu.Unlock()
	if index > m.applied {
		panic("an entry is read that is not applied")
	}
	m.reads++
	if index < m.first {
		return nil, &CompactedError{Wanted: index}
	}
	return m.commits[index], nil
}

func (m *memory) Fetch(_ context.Context, index uint64, ranges []util.Range) (commits []Commit, next uint64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fetched++
	if index < m.others {
		return nil, 0, &CompactedError{Wanted: index, Oldest: m.others}
	}
	for next = index; next < min(index+3, m.applied+1); next++ {
		if c := m.commits[next]; c != nil {
			if part := c.Part(ranges); len(part.Changes) > 0 {
				commits = append(commits, part)
			}
		}
	}
	return commits, next, nil
}

func prefix(s string) util.Range { return *util.BytesPrefix([]byte(s)) }

// Each watcher receives exactly the commits of its ranges, at any pace, and however far the log is
// truncated.
func TestWatchersGetTheWholeHistory(t *testing.T) {
	testmode.OnlyFull(t)
	seeds := uint64(4)
	if testmode.Full() {
		seeds = 20
	}

	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			ctx, cancel := context.WithCancel(t.Context())
			var wg syncutil.Group
			m := newMemory()
			f := New(ctx, &wg, m)

			const entries = 3000
			key := func() string { return fmt.Sprintf("%c%d", 'a'+rune(r.IntN(5)), r.IntN(10)) }

			type watcher struct {
				*Watcher
				after uint64
				got   []Commit
			}
			var watchers []*watcher
			var reading sync.WaitGroup
			watch := func(ranges ...util.Range) {
				after := uint64(r.IntN(int(m.Applied()) + 1))
				w := &watcher{Watcher: f.Watch(ranges, after), after: after}
				watchers = append(watchers, w)

				slow := time.Duration(r.IntN(3)) * time.Millisecond
				reading.Go(func() {
					for {
						c, err := w.Next(t.Context(), time.Second, 0)
						if err != nil {
							t.Error(err)
							return
						}
						if len(c.Changes) == 0 {
							if c.Index == entries {
								return
							}
							continue
						}
						w.got = append(w.got, c)
						time.Sleep(slow)
					}
				})
			}

			for i := range entries {
				if i%500 == 0 {
					watch(prefix(""))
					watch(prefix("a"), prefix("b1"))
					watch(util.Range{Start: []byte("b5"), Limit: []byte("d2")}, prefix("d"))
				}

				switch r.IntN(4) {
				case 0:
					m.apply()
				case 1:
					m.apply(key(), key(), key())
				default:
					m.apply(key())
				}

				if r.IntN(50) == 0 {
					time.Sleep(time.Duration(r.IntN(100)) * time.Millisecond)
				}
				if r.IntN(300) == 0 {
					m.mu.Lock()
					m.first = m.applied - uint64(r.IntN(int(m.applied)))/2
					m.mu.Unlock()
				}
			}
			reading.Wait()

			for i, w := range watchers {
				var want []string
				for index := w.after + 1; index <= entries; index++ {
					if c := m.commits[index]; c != nil {
						if part := c.Part(w.ranges); len(part.Changes) > 0 {
							want = append(want, describe(part))
						}
					}
				}
				var got []string
				for _, c := range w.got {
					got = append(got, describe(c))
				}
				if !slices.Equal(got, want) {
					t.Errorf("seed %d: watcher %d gets %d commits, want %d", seed, i, len(got), len(want))
				}
				w.Close()
			}

			cancel()
			wg.Wait()
		})
	}
}

func describe(c Commit) string {
	var b strings.Builder
	fmt.Fprint(&b, c.Index)
	for _, ch := range c.Changes {
		fmt.Fprintf(&b, " %s=%s", ch.Name, ch.Value)
	}
	return b.String()
}

// Next returns when its context is cancelled, when the node stops, and when the watcher is closed.
func TestNextReturnsOnCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, stop := context.WithCancel(t.Context())
		caller, leave := context.WithCancel(t.Context())
		var wg syncutil.Group
		f := New(node, &wg, newMemory())

		ended := make(chan error, 3)
		next := func(ctx context.Context) *Watcher {
			w := f.Watch([]util.Range{prefix("")}, 0)
			go func() {
				_, err := w.Next(ctx, time.Hour, 0)
				ended <- err
			}()
			synctest.Wait()
			return w
		}

		closed := next(t.Context())
		closed.Close()
		if err := <-ended; err != ErrClosed {
			t.Errorf("after Close: got %v, want ErrClosed", err)
		}

		defer next(caller).Close()
		leave()
		if err := <-ended; err != context.Canceled {
			t.Errorf("after its context was canceled: got %v, want context.Canceled", err)
		}

		defer next(t.Context()).Close()
		stop()
		if err := <-ended; err != context.Canceled {
			t.Errorf("after the node stopped: got %v, want context.Canceled", err)
		}

		wg.Wait()
		if f.live != nil {
			t.Errorf("%d watchers are attached, want none", len(f.live.attached.all))
		}
	})
}

// A commit wakes only the watchers of its keys, and closed watchers leave nothing behind.
func TestManyWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var wg syncutil.Group
		m := newMemory()
		f := New(ctx, &wg, m)

		watchers := make([]*Watcher, 10_000)
		for i := range watchers {
			watchers[i] = f.Watch([]util.Range{prefix(fmt.Sprintf("%05d/", i))}, 0)
			if c, err := watchers[i].Next(ctx, 0, 0); err != nil || c.Index != 0 {
				t.Fatal(c, err)
			}
		}

		m.apply("00007/a", "09999/b", "other")
		synctest.Wait()
		woken := 0
		for _, w := range watchers {
			woken += len(w.woken)
		}
		if woken != 2 {
			t.Errorf("%d watchers are woken, want 2", woken)
		}
		if c, err := watchers[7].Next(ctx, 0, 0); err != nil || len(c.Changes) != 1 || c.Index != 1 {
			t.Errorf("got %+v, %v, want one change at index 1", c, err)
		}

		for _, w := range watchers {
			w.Close()
		}
		if n := len(f.live.attached.prefixes) + len(f.live.attached.lengths) + len(f.live.attached.all); n != 0 {
			t.Errorf("the watcher index has %d entries left, want 0", n)
		}

		cancel()
		wg.Wait()
	})
}

// Progress notifications cause no additional log reads, however many watchers request them. Each
// one covers the requested index.
func TestProgressNotificationsCostNoReads(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		m := newMemory()
		f, stop := newFeed(ctx, m)

		const entries = 1000
		var waiting sync.WaitGroup
		for i := range 500 {
			waiting.Go(func() {
				w := f.Watch([]util.Range{prefix(fmt.Sprintf("idle%03d/", i))}, 0)
				defer w.Close()
				for at := uint64(0); at < entries; {
					reach := m.Applied()
					c, err := w.Next(ctx, 0, reach)
					if err != nil || len(c.Changes) > 0 || c.Index < reach {
						t.Errorf("%+v, %v, but it has to reach %d", c, err, reach)
						return
					}
					at = c.Index
					time.Sleep(time.Duration(1+i) * time.Microsecond)
				}
			})
		}

		for range entries {
			m.apply("busy")
			time.Sleep(50 * time.Microsecond)
		}
		waiting.Wait()

		if m.reads > 2*entries {
			t.Errorf("%d entries were read %d times, want at most twice each", entries, m.reads)
		}

		cancel()
		stop()
	})
}

// Watchers that resume together, for example after a restart, share the reads of the entries that
// they missed. That also holds if the entries must be fetched from another member. A watcher whose
// position is compacted does not affect the others.
func TestWatchersResumeTogether(t *testing.T) {
	const entries, watchers = 3000, 1000
	for name, left := range map[string]struct{ log, others uint64 }{
		"the log has all": {1, 1}, "the log is empty": {entries + 1, 1}, "one is too late": {500, 500},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				m := newMemory()
				m.takes = time.Microsecond
				for i := range entries {
					m.apply("busy", fmt.Sprintf("%03d/", i%watchers))
				}
				m.first, m.others = left.log, left.others
				f, stop := newFeed(ctx, m)

				var back sync.WaitGroup
				for i := range watchers {
					back.Go(func() {
						time.Sleep(time.Duration(i%10) * time.Millisecond)
						after := max((i*7919)%entries, int(left.others)-1)
						if i == 0 {
							after = 0
						}
						w := f.Watch([]util.Range{prefix(fmt.Sprintf("%03d/", i))}, uint64(after))
						defer w.Close()

						if i == 0 && left.others > 1 {
							if _, err := w.Next(ctx, 0, entries); !errors.Is(err, ErrCompacted) {
								t.Errorf("the error is %v, want ErrCompacted", err)
							}
							return
						}

						for want := after + 1; ; want++ {
							for want <= entries && (want-1)%watchers != i {
								want++
							}
							c, err := w.Next(ctx, 0, entries)
							if len(c.Changes) == 0 && want > entries && err == nil {
								return
							}
							if err != nil || len(c.Changes) != 1 || c.Index != uint64(want) {
								t.Errorf("%+v, %v, want version %d", c, err, want)
								return
							}
						}
					})
				}
				back.Wait()

				if most := 10 * entries; m.reads > most || m.fetched > most {
					t.Errorf("%d entries were read %d times, and fetched in %d parts, want at most %d of each",
						entries, m.reads, m.fetched, most)
				}

				cancel()
				stop()
			})
		})
	}
}

// A lock's waiter starts its watch a few entries in the past. It must not wait for a watcher that
// replays a long history.
func TestRecentWatcherDoesNotWaitForAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		m := newMemory()
		m.takes = time.Millisecond
		for range 5000 {
			m.apply("other")
		}
		m.apply("lock")
		f, stop := newFeed(ctx, m)

		var replaying sync.WaitGroup
		replaying.Go(func() {
			w := f.Watch([]util.Range{prefix("rare")}, 0)
			defer w.Close()
			_, _ = w.Next(ctx, time.Hour, 0)
		})
		synctest.Wait()

		w, begun := f.Watch([]util.Range{prefix("lock")}, m.Applied()-3), time.Now()
		if _, err := w.Next(ctx, time.Hour, 0); err != nil || time.Since(begun) > 10*m.takes {
			t.Errorf("three entries took %v: %v; want at most %v and no error", time.Since(begun), err, 10*m.takes)
		}

		w.Close()
		cancel()
		replaying.Wait()
		stop()
	})
}

func newFeed(ctx context.Context, m *memory) (f *Feed, stop func()) {
	var wg syncutil.Group
	return New(ctx, &wg, m), wg.Wait
}

// All watchers watch the same keys, so each commit wakes all of them.
func BenchmarkFanOut(b *testing.B) {
	ctx, cancel := context.WithCancel(b.Context())
	var wg syncutil.Group
	m := newMemory()
	f := New(ctx, &wg, m)

	const watchers = 10_000
	var got sync.WaitGroup
	for range watchers {
		w := f.Watch([]util.Range{prefix("k")}, 0)
		if _, err := w.Next(ctx, 0, 0); err != nil {
			b.Fatal(err)
		}
		wg.Go(func() {
			defer w.Close()
			for {
				if c, err := w.Next(ctx, time.Hour, 0); err != nil || len(c.Changes) != 1 {
					return
				}
				got.Done()
			}
		})
	}

	b.ReportAllocs()
	for b.Loop() {
		got.Add(watchers)
		m.apply("k")
		got.Wait()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/watchers, "ns/watcher")

	cancel()
	wg.Wait()
}

// A deferred value is produced once for all its watchers, and not at all without one.
func TestDeferredValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var wg syncutil.Group
		defer wg.Wait()
		defer cancel()
		m := newMemory()
		f := New(ctx, &wg, m)

		m.apply("watched", "unwatched")
		var produced []string
		for i, ch := range m.commits[1].Changes {
			m.commits[1].Changes[i].Defer(len("plain"), func() ([]byte, error) {
				produced = append(produced, string(ch.Name))
				return []byte("plain"), nil
			})
		}

		for range 3 {
			w := f.Watch([]util.Range{prefix("watched")}, 0)
			c, err := w.Next(ctx, time.Minute, 0)
			w.Close()
			if err != nil || len(c.Changes) != 1 || string(c.Changes[0].Value) != "plain" {
				t.Fatalf("got %+v, %v, want one change with the value", c, err)
			}
		}
		if !slices.Equal(produced, []string{"watched"}) {
			t.Errorf("produced the values of %q, want only that of the watched key, once", produced)
		}
	})
}
