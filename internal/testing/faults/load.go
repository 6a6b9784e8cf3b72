package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// LoadOptions configure the clients.
type LoadOptions struct {
	Seed      uint64        // seeds the clients' random choices
	Workloads []Workload    // nil: all workloads
	Clients   int           // per workload, 3 if 0; every third uses all nodes
	Prefix    string        // prefix of all keys
	Tally     *Tally        // counts operations; may be nil
	Rest      time.Duration // longest pause after a step; most are shorter; 0: no pause
	Leases    bool          // also use lease reads; all clocks must run at the same rate
}

// Load runs clients against a cluster, and records their history. It is safe for concurrent use.
type Load struct {
	t     testing.TB
	nodes Nodes
	keys  string // the prefix of all keys
	clock atomic.Int64
	tally *Tally
	parts []part

	working context.Context // canceled to stop the clients, also after a failure
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex
	done     int           // number of successful operations
	grown    chan struct{} // closed when done grows
	failures int

	availability availability
}

// part is one workload of a load.
type part struct {
	scope *scope
	work  work
}

const (
	// maxSteps limits the history of one workload.
	maxSteps = 20_000
	// maxFailures limits the number of reported failures.
	maxFailures = 20
	// opTimeout is the timeout for operations that are normally fast. It is long to tolerate a busy
	// machine.
	opTimeout = time.Minute
)

// Begin starts the clients. The cluster must be healthy. The caller must call End or Stop.
func Begin(t testing.TB, nodes Nodes, o LoadOptions) *Load {
	t.Helper()
	l := &Load{t: t, nodes: nodes, keys: o.Prefix, tally: o.Tally, grown: make(chan struct{})}
	if l.tally == nil {
		l.tally = &Tally{}
	}
	if o.Workloads == nil {
		o.Workloads = All()
	}
	if o.Clients == 0 {
		o.Clients = 3
	}

	l.working, l.stop = context.WithCancel(context.Background())
	ctx, cancel := context.WithTimeout(l.working, opTimeout)
	defer cancel()
	for _, w := range o.Workloads {
		s := &scope{Load: l, name: w.Name, prefix: fmt.Sprintf("%s%s/", o.Prefix, w.Name)}
		p := part{s, w.start(s)}
		if err := p.work.begin(ctx); err != nil {
			t.Fatalf("%s: begin: %v", w.Name, err)
		}
		l.parts = append(l.parts, p)
	}
	l.run(o)
	return l
}

// run starts the clients.
func (l *Load) run(o LoadOptions) {
	for i, p := range l.parts {
		for id := range o.Clients {
			cl := &client{
				nodes:  l.nodes,
				id:     id,
				home:   id,
				leases: o.Leases,
				rnd:    rand.New(rand.NewPCG(o.Seed, uint64(i<<32|id))),
			}
			step := p.work.client(cl)
			l.clients.Go(func() {
				waits := l.availability.enter(fmt.Sprintf("client %d of %s", id, p.scope.name), cl)
				defer l.availability.leave(waits)
				cl.served = func() { l.availability.served(waits) }
				cl.attempted = func() { l.availability.attempted(waits) }

				for l.working.Err() == nil && l.takeStep(p.scope) {
					before := l.responses(p.scope)
					step()
					if l.responses(p.scope) > before {
						cl.served()
					}
					cl.rest(o.Rest)
				}
			})
		}
	}
}

// takeStep counts a step, and returns false once the workload has made maxSteps.
func (l *Load) takeStep(s *scope) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.steps++
	return s.steps <= maxSteps
}

// responses returns how many of a workload's operations succeeded or were rejected.
func (l *Load) responses(s *scope) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.good + s.refused
}

// progress counts a successful operation.
func (l *Load) progress(s *scope) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.good++
	l.done++
	close(l.grown)
	l.grown = make(chan struct{})
}

// Operations returns the number of successful operations, by workload.
func (l *Load) Operations() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	operations := map[string]int{}
	for _, p := range l.parts {
		operations[p.scope.name] = p.scope.good
	}
	return operations
}

// Done returns the number of successful operations.
func (l *Load) Done() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done
}

// Await waits for n more successful operations, or until the clients have stopped.
func (l *Load) Await(n int) {
	l.t.Helper()
	target := l.Done() + n
	l.until(func() bool { return l.done >= target })
}

// until waits until enough returns true, or the clients have stopped. It calls enough with mu
// locked.
func (l *Load) until(enough func() bool) {
	l.t.Helper()
	timer := time.NewTimer(opTimeout)
	defer timer.Stop()
	for {
		l.mu.Lock()
		ok, grown := enough(), l.grown
		l.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-grown:
		case <-l.working.Done():
			return
		case <-timer.C:
			l.t.Fatalf("not enough is done: %v", l.Operations())
		}
	}
}

// idle reports whether some workload has had no successful operation yet. The caller holds mu.
func (l *Load) idle() bool {
	return slices.ContainsFunc(l.parts, func(p part) bool { return p.scope.good == 0 })
}

// failf fails the test, and stops the clients.
func (l *Load) failf(format string, args ...any) {
	l.t.Helper()
	l.mu.Lock()
	l.failures++
	n := l.failures
	l.mu.Unlock()

	switch {
	case n < maxFailures:
		l.t.Errorf(format, args...)
	case n == maxFailures:
		l.t.Error("… and more")
	}
	l.stop()
}

// Stop waits for running operations and stops the clients. It may be called more than once.
func (l *Load) Stop() {
	l.stop()
	l.clients.Wait()
}

// End waits until each workload has had a successful operation, and stops the clients. It then
// checks their histories, compares the state of all members, and deletes the clients' keys. The
// cluster must be healthy.
func (l *Load) End() {
	l.t.Helper()
	l.until(func() bool { return !l.idle() })
	l.Stop()

	ctx, cancel := context.WithTimeout(context.Background(), 2*opTimeout)
	defer cancel()
	for _, p := range l.parts {
		p.work.check(ctx)
	}
	l.compareReplicas(ctx)

	err := l.clear()
	if errors.Is(err, skiff.ErrNoSpace) {
		time.Sleep(time.Second) // the longest that the leader relies on a report of full disks
		err = l.clear()
	}
	if err != nil {
		l.failf("clear: %v", err)
	}
}

// clear deletes the load's keys, including the keys in the extension that Counters uses.
func (l *Load) clear() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*opTimeout)
	defer cancel()
	db := l.nodes.Client().WithContext(ctx)
	return errors.Join(l.clearIn(db), l.clearIn(db.Extension(cursorCounter)))
}

func (l *Load) clearIn(db *skiff.DB) error {
	it := db.NewIterator(util.BytesPrefix([]byte(l.keys)), nil)
	defer it.Release()
	var b leveldb.Batch
	for it.Next() {
		b.Delete(it.Key())
		if b.Len() == 1000 {
			if err := db.Write(&b, nil); err != nil {
				return err
			}
			b.Reset()
		}
	}
	return errors.Join(it.Error(), db.Write(&b, nil))
}

// everywhere calls fn for each member that is up.
func (l *Load) everywhere(fn func(node int, db *skiff.DB)) {
	for _, i := range l.nodes.Members() {
		if db := l.nodes.DB(i); db != nil {
			fn(i, db)
		}
	}
}

// compareReplicas checks that all members have the same content at the same log index. The clients
// must have stopped.
func (l *Load) compareReplicas(ctx context.Context) {
	l.t.Helper()
	first, again := skiff.Checksum{}, true
	for again && ctx.Err() == nil {
		time.Sleep(time.Millisecond) // gives followers time to catch up
		again = false
		l.everywhere(func(node int, db *skiff.DB) {
			sum, err := db.Checksum(ctx)
			switch {
			case err != nil:
				l.failf("checksum of node %d: %v", node, err)
			case first.Index == 0:
				first = sum
			case sum.Index > first.Index: // an abandoned write was applied late
				first, again = sum, true
			case sum.Index == first.Index && sum.Sum != first.Sum:
				l.failf("states differ at index %d: %s has %s, %s has %s",
					sum.Index, first.Address, first, sum.Address, sum)
			case sum.Index < first.Index:
				again = true
			}
		})
	}

	if again {
		l.failf("nodes do not come to one index")
	}
}
