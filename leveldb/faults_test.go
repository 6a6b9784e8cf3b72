package leveldb

import (
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Two single-process programs count on three machines, under random faults; see countUnderFaults
// and countCarelessly.
func TestCounterUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for reads, failover := range map[skiff.Consistency]time.Duration{
		skiff.LinearizableReads: time.Minute,
		skiff.LeaseReads:        defaultLockTTL,
	} {
		t.Run(reads.String(), func(t *testing.T) { countUnderFaults(t, reads) })
		t.Run("careless with "+reads.String(), func(t *testing.T) { countCarelessly(t, reads, failover) })
	}
}

// countUnderFaults runs a program that reads a counter at startup, keeps it in memory, and writes
// it after each increment. The active machine is repeatedly killed, restarted at once, frozen,
// partitioned and damaged. Each acknowledged increment counts exactly once.
func countUnderFaults(t *testing.T, reads skiff.Consistency) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		seed, duration := faults.Setup(t, 2*time.Minute)
		c := newCounting(t, seed, reads)
		for begun, i := time.Now(), 0; time.Since(begun) < duration && !t.Failed(); i++ {
			c.round(i)
		}
		c.end()

		if c.acknowledged == 0 {
			t.Error("no increment was acknowledged")
		}
		t.Logf("%d increments were acknowledged, and %d have an unknown result; %d processes have counted",
			c.acknowledged, c.unknown, c.processes)
	})
}

// counting is a program that counts on three machines.
type counting struct {
	*machines
	network *memnet.Network
	rnd     *rand.Rand
	running sync.WaitGroup
	opened  chan *process // unbuffered; the active process sends itself while it runs
	done    chan struct{} // closed at the end
	readers []*DB         // read-only handles, opened at the end

	mu                               sync.Mutex
	acknowledged, unknown, processes int
}

// process is one run of the program on one machine.
type process struct {
	*replica
	killed   chan struct{}
	db       *DB
	downtime time.Duration // until the restart; set before killed is closed
}

// writeTimeout is the timeout of a write. A write sent before the loss of the lock can arrive while the
// next machine is active.
const writeTimeout = 30 * time.Second

func newCounting(t *testing.T, seed uint64, reads skiff.Consistency) *counting {
	network := memnet.NewSeeded(seed)
	c := &counting{
		machines: newMachinesOn(t, network, 3),
		network:  network,
		rnd:      rand.New(rand.NewPCG(seed, 0)),
		opened:   make(chan *process),
		done:     make(chan struct{}),
		readers:  make([]*DB, 3),
	}

	for i, r := range c.replicas {
		r.exclusive, r.options.RequestTimeout = true, writeTimeout
		r.reads, r.options.StateOptions = reads, uncached
		c.running.Go(func() {
			for c.run(i) {
			}
		})
	}
	return c
}

// run runs a process on a machine, and reports whether a supervisor has to start it again.
func (c *counting) run(i int) (again bool) {
	c.restart(i)
	p := &process{replica: c.replicas[i], killed: make(chan struct{})}
	var err error
	if p.db, err = p.openFile(c.path(i, "counter"), nil); err != nil {
		c.t.Errorf("machine %d: %v", i, err)
		return false
	}

	again = c.count(p)
	if again { // it has lost the database, or is killed
		_ = p.db.backend.(*activeMember).stop()
		time.Sleep(p.downtime)
		c.network.Up(p.address)
		return true
	}

	if err := p.db.Close(); err != nil {
		c.t.Errorf("machine %d: %v", i, err)
	}
	// the others still need a quorum
	if c.readers[i], err = p.openFile(c.path(i, "counter"), &opt.Options{ReadOnly: true}); err != nil {
		c.t.Errorf("machine %d: %v", i, err)
	}
	return false
}

// count counts until the process has lost the database or is killed. It returns false at the end of the test.
func (c *counting) count(p *process) (again bool) {
	n, err := countOf(p.db, "n")
	if err != nil {
		c.t.Errorf("%s has the database open, and cannot read it: %v", p.address, err)
	}

	c.mu.Lock()
	c.processes++
	c.mu.Unlock()

	for ; ; time.Sleep(100 * time.Millisecond) {
		select {
		case c.opened <- p:
		case <-p.killed:
			return true
		case <-p.lost:
			return true
		case <-c.done:
			return false
		default:
		}

		err := p.db.Put([]byte("n"), []byte(strconv.Itoa(n+1)), nil)
		c.mu.Lock()
		switch {
		case err == nil:
			n++
			c.acknowledged++
		case errors.Is(err, skiff.ErrUnknownOutcome):
			c.unknown++
		case err != ErrClosed && !errors.Is(err, skiff.ErrNotApplied):
			c.t.Errorf("%s cannot write: %v", p.address, err)
		}
		c.mu.Unlock()
	}
}

// fault is something that happens to the active machine.
type fault string

const (
	crash        fault = "crash"
	quickRestart fault = "quick restart"
	freeze       fault = "freeze"
	partition    fault = "partition"
	corruption   fault = "corruption"
)

// round injects each fault once, in random order. Only the first rounds corrupt, since a node
// limits its repairs per day.
func (c *counting) round(number int) {
	kinds := []fault{crash, quickRestart, freeze, partition}
	if number < 2 {
		kinds = append(kinds, corruption)
	}
	for _, i := range c.rnd.Perm(len(kinds)) {
		c.inject(kinds[i])
	}
}

// inject injects a temporary fault into the active machine, and waits until some machine is active
// again.
func (c *counting) inject(kind fault) {
	p := <-c.opened
	node := p.db.backend.(*activeMember).node
	time.Sleep(time.Duration(c.rnd.IntN(6000)) * time.Millisecond)

	begun, limit, heal := time.Now(), 20*time.Second, func() {}
	switch kind {
	case crash:
		p.downtime = limit
		c.kill(p)
	case quickRestart:
		limit = 2 * time.Second
		c.kill(p)
	case corruption:
		limit = 2*time.Second + exitGrace
		storeCold(c.t, p.db, node)
		corruptCold(c.t, p.options.Dir)
		if _, err := p.db.Get([]byte(coldKey), nil); err != ErrClosed {
			c.t.Errorf("reading the damaged key: got %v, want ErrClosed", err)
		}
	case freeze:
		c.network.Freeze(p.address)
		heal = func() { c.network.Thaw(p.address) }
	case partition:
		for _, r := range c.replicas {
			if r.address != p.address {
				c.network.Cut(p.address, r.address)
				c.network.Cut(r.address, p.address)
			}
		}
		heal = c.network.Heal
	}

	for next := p; next == p; next = <-c.opened { // it has not noticed yet
	}
	if took := time.Since(begun); took > limit {
		c.t.Errorf("the failover after a %s took %v, want at most %v", kind, took, limit)
	}

	if kind != freeze && kind != partition { // no write is still in flight
		time.Sleep(10 * time.Second) // let the machine rejoin
		return
	}
	time.Sleep(time.Duration(c.rnd.IntN(20_000)) * time.Millisecond)
	heal()
	time.Sleep(writeTimeout + 10*time.Second) // let the machine rejoin, since the next fault takes down another machine
}

// kill ends a process without a message to the other machines.
func (c *counting) kill(p *process) {
	c.network.Down(p.address)
	close(p.killed)

	_ = p.db.backend.(*activeMember).node.Stop(testhook.Crash()) // cancels its calls
}

// end closes the database on one machine after the other, and checks the counter.
func (c *counting) end() {
	close(c.done)
	c.running.Wait()
	if c.t.Failed() {
		return
	}

	n, err := countOf(c.readers[0], "n")
	if err != nil || n < c.acknowledged || n > c.acknowledged+c.unknown {
		c.t.Errorf("the counter is at %d, %v; %d increments were acknowledged, and %d have an unknown result",
			n, err, c.acknowledged, c.unknown)
	}
	closeAll(c.t, c.readers)
}
