package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
)

// largeResult holds the measurements of one cluster at one size. The three members are processes
// with default options, and the callers run in the benchmark's process.
type largeResult struct {
	Keys    int    `json:"keys"`
	Sorted  bool   `json:"sorted,omitempty"`  // the keys were loaded in ascending order
	Stopped string `json:"stopped,omitempty"` // why the load stopped before its target size

	// The load, from the previous size to this one.
	Load           footprint  `json:"load"`
	LoadBatches    throughput `json:"load_batches"`
	LoadRetries    int        `json:"load_retries"`
	BacklogSeconds float64    `json:"backlog_seconds"` // compaction time after the last batch
	DiskBytes      uint64     `json:"disk_bytes"`      // largest member after those compactions

	Gets    throughput `json:"gets"`
	Puts    throughput `json:"puts"`
	Serving footprint  `json:"serving"` // during the gets and puts

	StopSeconds float64        `json:"stop_seconds"` // of a follower
	Restart     footprint      `json:"restart"`      // of that follower, until it serves linearizable reads
	Failover    failoverResult `json:"failover"`     // after kill -9 of the leader under load
	Recovery    footprint      `json:"recovery"`     // of the killed member, like Restart

	Backup      footprint `json:"backup"`
	BackupBytes int64     `json:"backup_bytes"`

	Outage *catchUpResult `json:"outage,omitempty"` // of a follower that was down
	Refill *catchUpResult `json:"refill,omitempty"` // of a follower that has lost its disk
}

const (
	recordSize   = keySize + valueSize
	largeCallers = 64
	largeSamples = 1000 // keys that are compared at each member
	largeTries   = 5    // attempts per batch
)

// milestones returns the key counts at which a load of total keys is measured: at 1 GB and 10 GB of
// keys and values, unless these are close to the total, and at the total.
func milestones(total int) (keys []int) {
	for _, size := range []int64{1e9, 10e9} {
		if n := int((size/recordSize + batched - 1) / batched * batched); n < total/10*9 {
			keys = append(keys, n)
		}
	}
	return append(keys, total)
}

// largeRun is a cluster that is being loaded. It is not safe for concurrent use.
type largeRun struct {
	*group
	config config
	dir    string
	db     *skiff.DB
	keys   int           // all keys below this number are stored
	budget time.Duration // time left for loading
}

// measureLarge loads one cluster, and measures it at each milestone. If time or disk space runs
// out, the size that it has reached is the last milestone.
func measureLarge(ctx context.Context, c config, dir string, r *results) (err error) {
	l := &largeRun{config: c, dir: dir, budget: c.largeTime}
	if l.group, err = openGroup("skiff", dir, 3, func(*memberOptions) {}); err != nil {
		return err
	}
	defer l.close()
	if l.db, err = skiff.Dial(ctx, l.addresses(), skiff.DialOptions{}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.db.Close()) }()

	for _, target := range milestones(c.large) {
		before := l.keys
		m := largeResult{Sorted: c.largeSorted}
		err := l.load(ctx, target, &m)
		if err == nil && l.keys == before {
			if before == 0 {
				return fmt.Errorf("nothing was loaded: %s", m.Stopped)
			}
			r.Large[len(r.Large)-1].Stopped = m.Stopped
			return nil
		}

		if err == nil {
			err = l.measure(ctx, &m)
		}
		r.Large = append(r.Large, m) // after an error, keep the completed steps
		if err != nil {
			return fmt.Errorf("at %d keys: %w", l.keys, err)
		}
		if m.Stopped != "" {
			break
		}
	}
	return nil
}

func (l *largeRun) measure(ctx context.Context, m *largeResult) error {
	for _, step := range []struct {
		name string
		run  func(context.Context, *largeResult) error
	}{
		{"compactions", l.awaitCompactions},
		{"gets and puts", l.serve},
		{"restart", l.restartFollower},
		{"kill -9", l.killLeader},
		{"backup", l.backUp},
		{"outage", l.outage},
		{"snapshot transfer", l.transfer},
		{"comparison", l.compare},
	} {
		progress("large: %d keys: %s", l.keys, step.name)
		if err := errors.Join(step.run(ctx, m), ctx.Err()); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

func (l *largeRun) addresses() []string { return skiffAddresses(l.options[0].ports[:len(l.members)]) }

// record returns the ith key and its value.
func (l *largeRun) record(i int) (key, value []byte) {
	from := rand.NewPCG(uint64(i), 1).Uint64() % uint64(len(noise)-valueSize)
	if l.config.largeSorted {
		return fmt.Appendf(nil, "%016x", i), noise[from : from+valueSize]
	}
	return scatteredKey(uint64(i)), noise[from : from+valueSize]
}

// load writes batches until target keys are stored. If it stops early, it sets m.Stopped to the
// reason.
func (l *largeRun) load(ctx context.Context, target int, m *largeResult) (err error) {
	const chunk = 250_000 // keys between checks of time and disk space
	var latency histogram
	m.Load, err = l.observe(everyMember, func() error {
		for l.keys < target {
			if m.Stopped = l.reasonToStop(); m.Stopped != "" {
				break
			}

			n, begun := min(chunk, target-l.keys), time.Now()
			retries, err := l.loadChunk(ctx, n, &latency)
			m.LoadRetries += retries
			if err != nil {
				return fmt.Errorf("load: %w", err)
			}
			l.keys, l.budget = l.keys+n, l.budget-time.Since(begun)
			progress("large: %d keys, %.0f per second", l.keys, float64(n)/time.Since(begun).Seconds())
		}
		return nil
	})

	m.Keys = l.keys
	m.LoadBatches = latency.throughput(time.Duration(m.Load.Seconds * float64(time.Second)))
	return err
}

func (l *largeRun) reasonToStop() string {
	// A transfer to a member that has data needs the most space: the new state beside the old one,
	// up to a whole state of pinned SSTables, and a quarter of it as log. With the overhead of 10%,
	// that is 2.5 times the data. The rest is for disk reserves, compactions and the next chunk.
	needed := 3*uint64(l.keys)*recordSize + 2e9
	if l.budget <= 0 {
		return fmt.Sprintf("the time limit of %v was reached", l.config.largeTime)
	}
	if free, err := freeBytes(l.dir); err == nil && free < needed {
		return "the disk had no room for more keys and their snapshot transfer"
	}
	return ""
}

// loadChunk stores the next n keys, and returns the number of retries. It retries a failed batch,
// since a stall is a result to report, not a reason to abort.
func (l *largeRun) loadChunk(ctx context.Context, n int, latency *histogram) (int, error) {
	var mu sync.Mutex // guards latency
	var retries atomic.Int64
	c := skiffClient{db: l.db.WithContext(ctx)}
	err := inParallel(fillWriters, n/batched, func(_ *rand.ChaCha8, batch int) error {
		keys, values := make([][]byte, batched), make([][]byte, batched)
		for i := range batched {
			keys[i], values[i] = l.record(l.keys + batch*batched + i)
		}

		begun := time.Now()
		err := c.batch(keys, values)
		for try := 1; err != nil && try < largeTries && ctx.Err() == nil; try++ {
			progress("large: retry a batch: %v", err)
			retries.Add(1)
			err = c.batch(keys, values)
		}

		mu.Lock()
		defer mu.Unlock()
		latency.add(time.Since(begun))
		return err
	})
	return int(retries.Load()), err
}

func (l *largeRun) awaitCompactions(_ context.Context, m *largeResult) (err error) {
	cpu := func() (total time.Duration) {
		for _, p := range l.members {
			u, useErr := p.use()
			total, err = total+u.cpu, errors.Join(err, useErr)
		}
		return total
	}

	q := idleThreshold{window: time.Second, share: 0.15, limit: memberTimeout}
	m.BacklogSeconds = q.await(0, cpu, func() bool { return false }).Seconds()
	m.DiskBytes = l.largestDir(everyMember)
	return err
}

var errWrongValue = errors.New("wrong value")

// check reads the ith key, and compares its value.
func (l *largeRun) check(db *skiff.DB, i int) error {
	key, want := l.record(i)
	got, err := db.Get(key, nil)
	if err != nil {
		return fmt.Errorf("get %s: %w", key, err)
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("get %s: %w", key, errWrongValue)
	}
	return nil
}

// serve measures linearizable gets of random keys, and then puts that overwrite random keys.
func (l *largeRun) serve(_ context.Context, m *largeResult) (err error) {
	run := func(label string, op operation) (throughput, error) {
		var workers []*worker
		for i := range largeCallers {
			workers = append(workers, newWorker(i, l.keys, label))
		}
		b := repeatFor(2*l.config.period(), op, workers)
		var latency histogram
		latency.addAll(workers)
		return latency.throughput(b.elapsed), b.lastError
	}

	m.Serving, err = l.observe(everyMember, func() (err error) {
		m.Gets, err = run("gets", func(w *worker) error { return l.check(l.db, w.rand.IntN(w.keys)) })
		if err != nil {
			return err
		}
		m.Puts, err = run("puts", func(w *worker) error {
			key, value := l.record(w.rand.IntN(w.keys))
			return l.db.Put(key, value, nil)
		})
		return err
	})
	return err
}

// observeStart starts a member that is down, and waits until it serves linearizable reads.
func (l *largeRun) observeStart(i int) (footprint, error) {
	return l.observe([]int{i}, func() error {
		if err := l.start(i); err != nil {
			return err
		}
		_, _, err := l.members[i].awaitServing()
		return err
	})
}

func (l *largeRun) restartFollower(_ context.Context, m *largeResult) error {
	leader, err := l.leader()
	if err != nil {
		return err
	}

	follower, begun := (leader+1)%len(l.members), time.Now()
	if err := l.members[follower].stop(); err != nil {
		return err
	}
	m.StopSeconds = time.Since(begun).Seconds()

	m.Restart, err = l.observeStart(follower)
	return err
}

func (l *largeRun) killLeader(ctx context.Context, m *largeResult) error {
	failover, leader, err := failLeaderUnderLoad(ctx, l.group, syscall.SIGKILL)
	if err != nil {
		return err
	}
	m.Failover = failover
	m.Recovery, err = l.observeStart(leader)
	return err
}

// backUp writes a backup to the members' disk without a rate limit, verifies it, and removes it.
func (l *largeRun) backUp(ctx context.Context, m *largeResult) (err error) {
	f, err := os.Create(filepath.Join(l.dir, "backup"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()

	m.Backup, err = l.observe(everyMember, func() error {
		_, err := l.db.Cluster().Backup(ctx, f)
		return errors.Join(err, f.Sync())
	})
	if err != nil {
		return err
	}

	if m.BackupBytes, err = f.Seek(0, io.SeekCurrent); err != nil {
		return err
	}
	report, err := backup.Verify(ctx, io.NewSectionReader(f, 0, m.BackupBytes))
	if err == nil && report.Keys < uint64(l.keys) { // the other steps add a few keys
		err = fmt.Errorf("the backup has %d keys, want at least %d", report.Keys, l.keys)
	}
	return err
}

// outage stops a follower for a while, as a reboot does.
func (l *largeRun) outage(ctx context.Context, m *largeResult) error {
	leader, err := l.leader()
	if err != nil {
		return err
	}

	follower := (leader + 1) % len(l.members)
	if err := l.members[follower].stop(); err != nil {
		return err
	}

	c := catchUp{run: l, leader: leader, member: follower, downtime: l.config.largeOutage, limit: catchUpLimit(l.keys)}
	m.Outage, err = c.measure(ctx)
	return err
}

// transfer refills a member that has lost its disk. That needs a snapshot once the leader has
// dropped its first log entry, however many later ones it keeps. Fewer keys than fillWrites may
// come from the log instead.
func (l *largeRun) transfer(ctx context.Context, m *largeResult) error {
	sender, lost, err := l.wipeFollower(l.keys)
	if err != nil {
		return err
	}

	c := catchUp{run: l, leader: sender, member: lost, limit: catchUpLimit(l.keys)}
	m.Refill, err = c.measure(ctx)
	if err != nil {
		return err
	}

	if m.Refill.InSync && m.Refill.Transfers == 0 && l.keys >= fillWrites {
		return errors.New("the empty member caught up from the log, so no transfer was measured")
	}
	return nil
}

// compare checks a sample of the keys in each member's own store.
func (l *largeRun) compare(ctx context.Context, _ *largeResult) error {
	for i, address := range l.addresses() {
		db, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{Pin: true})
		if err != nil {
			return err
		}

		w, local := newWorker(i, l.keys, "compare"), db.WithConsistency(skiff.StaleReads)
		for n := 0; n < largeSamples && err == nil; n++ {
			err = l.check(local, w.rand.IntN(w.keys))
		}
		if err := errors.Join(err, db.Close()); err != nil {
			return fmt.Errorf("member %d: %w", i, err)
		}
	}
	return nil
}

// scatteredKey returns the ith of a sequence of 16-byte keys that are spread evenly over the key
// space. The keys are distinct, because the multiplier is odd.
func scatteredKey(i uint64) []byte { return fmt.Appendf(nil, "%016x", i*0x9e3779b97f4a7c15) }
