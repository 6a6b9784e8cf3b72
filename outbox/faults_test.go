package outbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Machines with outboxes crash at any write, lose their connection for a long time, fill their
// disks, and are copied and rolled back, while the cluster has its own faults. A reader that
// follows a cursor, and deletes the events it has read, sees each event exactly once, in the order
// of the Puts.
func TestOutboxesUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed, duration := faults.Setup(t, 5*time.Second)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithSeed(seed), skifftest.WithOptions(faults.TinyTables))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		r := &reader{t: t, db: c.Client(), seen: map[string]int{}, all: map[string]bool{}, begun: make(chan struct{})}
		var reading, running sync.WaitGroup
		reading.Go(func() { r.read(ctx) })
		<-r.begun

		machines := make([]*shaken, 4)
		working, end := context.WithTimeout(t.Context(), duration)
		defer end()
		for i := range machines {
			m := &shaken{place: newPlace(t, c), rnd: rand.New(rand.NewPCG(seed, uint64(i))), name: fmt.Sprint("m", i)}
			m.node = i % 3
			machines[i] = m
			running.Go(func() { m.run(working) })
		}

		for round := seed; working.Err() == nil && !t.Failed(); round++ {
			faults.Shake(t, c, round, min(20*time.Second, duration))
		}
		running.Wait()

		for _, m := range machines {
			m.settle()
		}
		synctest.Wait()
		for _, m := range machines {
			m.check(r)
		}

		stop()
		reading.Wait()
		t.Logf("%d events, %d starts of a machine, %d put back, %d copied",
			r.count, total(machines, 0), total(machines, 1), total(machines, 2))
	})
}

func total(machines []*shaken, mishap int) (n int) {
	for _, m := range machines {
		n += m.mishaps[mishap]
	}
	return n
}

// reader reads events by cursor.
type reader struct {
	t     *testing.T
	db    *skiff.DB
	mu    sync.Mutex
	seen  map[string]int // the number of the last event, by the name of its machine
	all   map[string]bool
	count int
	begun chan struct{} // closed once its watch has started
}

func (r *reader) read(ctx context.Context) {
	begin := sync.OnceFunc(func() { close(r.begun) })
	for cursor := skiff.Cursor(""); ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		for c, err := range r.db.Watch(ctx, util.BytesPrefix([]byte("events/")),
			skiff.After(cursor), skiff.WithState(), skiff.ProgressEvery(100*time.Millisecond)) {
			if errors.Is(err, skiff.ErrCompacted) { // happens if all nodes have lost their disks, one after the other
				cursor = ""
			}
			if err != nil {
				break
			}

			cursor = c.Cursor
			begin()
			for _, change := range c.Changes {
				if !change.Deleted && (!c.Copy || !r.has(string(change.Value))) {
					r.see(string(change.Value))
					if r.count%2 == 0 {
						_ = r.db.Delete(change.Key, nil) // a failed deletion is harmless
					}
				}
			}
		}
	}
}

func (r *reader) has(event string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all[event]
}

func (r *reader) see(event string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	name, number, _ := strings.Cut(event, "/")
	n, _ := strconv.Atoi(number)
	if last := r.seen[name]; n <= last {
		r.t.Errorf("event %s comes after number %d", event, last)
	}

	r.seen[name], r.all[event] = n, true
	r.count++
}

// shaken is a machine into which faults are injected.
type shaken struct {
	*place
	rnd     *rand.Rand
	name    string
	last    int          // the number of the last event
	sure    map[int]bool // acknowledged events that must arrive, as no rollback can have lost them
	copied  *simdisk.Copy
	before  int // the value of last when copied was made
	mishaps [3]int
	story   []string
	copies  sync.WaitGroup
}

func (m *shaken) log(what string) { m.story = append(m.story, fmt.Sprint(m.last, " ", what)) }

// run runs the machine until ctx is done.
func (m *shaken) run(ctx context.Context) {
	m.sure = map[int]bool{}
	defer m.copies.Wait()

	for ctx.Err() == nil && !m.t.Failed() {
		m.offline.Store(m.rnd.IntN(2) == 0)
		switch m.rnd.IntN(10) {
		case 0:
			c := m.disk.Copy()
			m.copied, m.before = &c, m.last
			m.log("kept a copy")
		case 1:
			if m.copied != nil {
				m.copies.Wait() // the copies hold events that precede the next ones
				m.disk.PutBack(*m.copied)
				for n := m.before + 1; n <= m.last; n++ {
					delete(m.sure, n) // lost in the rollback, unless it was delivered
				}
				m.mishaps[1]++
				m.log(fmt.Sprint("put back the copy of ", m.before))
			}
		case 2, 3, 4:
			m.offline.Store(false) // so that both deliver the pending events
			m.beginCopy(ctx)
		}

		m.disk.CrashAfter(1 + m.rnd.IntN(500))
		m.process(ctx)
		m.mishaps[0]++
	}
}

// process puts events until the machine crashes.
func (m *shaken) process(ctx context.Context) {
	running, opensAgain := true, m.rnd.IntN(2) == 0
	b, err := open(m.name, func() (storage.Files, error) {
		if !running && !opensAgain {
			return nil, simdisk.ErrCrashed
		}
		running = false
		return m.files()
	}, m.connect, Options{Prefix: []byte("events/")})
	if err != nil {
		time.Sleep(time.Millisecond)
		return
	}

	m.log("begun")
	for failures := 0; ctx.Err() == nil && failures < 3; {
		m.last++
		_, err := b.Put(context.WithoutCancel(ctx), fmt.Appendf(nil, "%s/%d", m.name, m.last))
		if err != nil {
			failures++
		} else {
			m.sure[m.last] = true
		}

		switch m.rnd.IntN(200) {
		case 0:
			m.offline.Store(!m.offline.Load())
		case 1:
			m.disk.Fill()
		case 2, 3:
			m.disk.Free()
		}
		time.Sleep(time.Duration(m.rnd.IntN(20)) * time.Millisecond)
	}

	m.disk.Free()
	err = b.Close() // the disk may have crashed
	m.log(fmt.Sprint("ended: ", err))
}

// beginCopy runs a copy of the machine's directory for a while, in parallel with the machine. The
// copy delivers the same events, and some of its own.
func (m *shaken) beginCopy(ctx context.Context) {
	m.mishaps[2]++
	m.log("a copy runs")

	other := newPlace(m.t, m.cluster)
	other.node = (m.node + 1) % 3
	other.disk.PutBack(m.disk.Copy())
	name, rnd := fmt.Sprintf("%s-copy%d", m.name, m.mishaps[2]), rand.New(rand.NewPCG(m.rnd.Uint64(), 0))

	m.copies.Go(func() {
		b, err := open("copy", other.files, other.connect, Options{Prefix: []byte("events/")})
		if err != nil {
			m.t.Error(err)
			return
		}

		for i := range rnd.IntN(20) {
			if _, err := b.Put(ctx, fmt.Appendf(nil, "%s/%d", name, i+1)); err != nil && ctx.Err() == nil {
				m.t.Error(err)
			}
			time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
		}
		closed(m.t, b)
	})
}

// settle delivers the pending events.
func (m *shaken) settle() {
	m.disk.CrashAfter(0)
	m.offline.Store(false)
	b := m.open(Options{Prefix: []byte("events/")})
	flushed(m.t, b)
	closed(m.t, b)
}

// missing returns the acknowledged events of a machine that the reader has not seen, and how many
// events of all machines it has seen.
func (r *reader) missing(m *shaken) (events []int, seen int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range m.sure {
		if !r.all[fmt.Sprintf("%s/%d", m.name, n)] {
			events = append(events, n)
		}
	}
	return events, r.count
}

// check waits until the reader has all events of the machine. It fails if the reader stops making
// progress. On slow links, the reader's deletions make it lag by minutes.
func (m *shaken) check(r *reader) {
	m.t.Helper()
	lost, seen := r.missing(m)
	for progressAt := time.Now(); len(lost) > 0 && time.Since(progressAt) < 100*time.Second; {
		time.Sleep(time.Second)
		before := seen
		if lost, seen = r.missing(m); seen > before {
			progressAt = time.Now()
		}
	}

	if len(lost) == 0 {
		return
	}
	slices.Sort(lost)
	m.t.Errorf("%d of %d events of %s have never arrived: %v; what happened, by the number of the last event: %s",
		len(lost), len(m.sure), m.name, lost, strings.Join(m.story, ", "))
}
