package leveldb

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

// carelessProgram follows the recipe of docs/leveldb.md on three machines. It takes any error for a
// missing key, ignores write errors, and initializes its counter if the path is missing.
type carelessProgram struct {
	*trio
	rnd *rand.Rand

	mu      sync.Mutex
	counter int           // the latest value that a process has reported as stored
	active  int           // the machine of that process
	crash   chan struct{} // a value ends the active process
	sigterm chan struct{} // a value makes it close the database, while it still serves
}

// countCarelessly runs the program under faults. Each reported value must exceed all earlier ones.
func countCarelessly(t *testing.T, reads skiff.Consistency, failover time.Duration) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		seed, duration := faults.Setup(t, 2*time.Minute)
		c := &carelessProgram{
			rnd:     rand.New(rand.NewPCG(seed, 1)),
			crash:   make(chan struct{}),
			sigterm: make(chan struct{}),
		}
		c.trio = newTrio(t, memnet.NewSeeded(seed), func(c *trio, i int) {
			c.simulateDisk(i)
			c.replicas[i].reads, c.replicas[i].lockTTL = reads, failover
		})

		ctx, cancel := context.WithCancel(t.Context())
		var supervisors sync.WaitGroup
		defer supervisors.Wait()
		defer cancel()
		for i := range 3 {
			supervisors.Go(func() {
				for ctx.Err() == nil {
					c.run(ctx, i)
				}
			})
		}

		c.awaitProgress("the start", time.Minute)
		for begun := time.Now(); time.Since(begun) < duration && !t.Failed(); {
			c.round(failover)
		}
	})
}

// run is one process on machine i. It returns when the process has exited.
func (c *carelessProgram) run(ctx context.Context, i int) {
	c.restart(i)
	r, path := c.replicas[i], c.path(i, "db")
	c.network.Up(r.address)
	if err := r.waitActive(ctx, path); err != nil {
		if ctx.Err() == nil {
			c.t.Errorf("machine %d: %v", i, err)
			<-ctx.Done()
		}
		return
	}

	m := c.member(i)
	process, exit := context.WithCancel(ctx)
	var serving sync.WaitGroup
	serving.Go(func() { c.serve(process, r, path, i) })

	closed := false
	select {
	case <-c.sigterm:
		closed = m.backend.Close() != ErrClosed
	case <-r.lost:
		time.Sleep(exitGrace / 2) // it keeps serving while it exits
	case <-c.crash:
	case <-ctx.Done():
	}

	exit()
	c.network.Down(r.address)
	_ = m.node.Stop(testhook.Crash())
	serving.Wait()
	_ = m.node.Stop(context.Background()) // a process cannot exit while its disk hangs
	if !closed {
		_ = m.stop()
	}
}

// serve is the program's code after WaitActive. It has no effect after the process has exited.
func (c *carelessProgram) serve(process context.Context, r *replica, path string, i int) {
	_, missing := os.Stat(path)
	db, err := r.openFile(path, nil)
	if err != nil {
		c.t.Errorf("machine %d: %v", i, err)
		return
	}

	if missing != nil {
		_ = db.Put([]byte("n"), []byte("0"), nil)
	}

	for ; ; time.Sleep(300 * time.Millisecond) {
		n := incrementCarelessly(db)
		if process.Err() != nil {
			return
		}

		c.mu.Lock()
		if n <= c.counter && !c.t.Failed() {
			c.t.Errorf("the counter has fallen: machine %d reports %d after %d", i, n, c.counter)
		}
		c.counter, c.active = n, i
		c.mu.Unlock()
	}
}

func (c *carelessProgram) state() (counter, active int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counter, c.active
}

// round injects each fault once, in random order. A stall lasts 5 to 90 s.
func (c *carelessProgram) round(failover time.Duration) {
	crash := func() { c.crash <- struct{}{} }
	kinds := []struct {
		name  string
		begin func(active int)
	}{
		{"a crash", func(int) { crash() }},
		{"a graceful stop", func(int) { c.sigterm <- struct{}{} }},
		{"a graceful stop in an outage", func(int) { c.split(); c.sigterm <- struct{}{} }},
		{"an outage", func(int) { c.split() }},
		{"a stall of the active disk", func(active int) { c.disks[active].Freeze() }},
		{"a crash, and a stall of a passive disk", func(active int) {
			c.disks[(active+1+c.rnd.IntN(2))%3].Freeze()
			crash()
		}},
	}

	for _, k := range c.rnd.Perm(len(kinds)) {
		duration := time.Duration(5+c.rnd.IntN(86)) * time.Second
		_, active := c.state()
		kinds[k].begin(active)
		time.Sleep(duration)

		c.network.Heal()
		for _, d := range c.disks {
			d.Thaw()
		}
		time.Sleep(10 * time.Second) // lets the machines rejoin
		c.awaitProgress(fmt.Sprintf("%s of %v", kinds[k].name, duration), 2*failover)
	}
}

// awaitProgress waits until the counter grows.
func (c *carelessProgram) awaitProgress(after string, limit time.Duration) {
	before, _ := c.state()
	for begun := time.Now(); time.Since(begun) < limit; time.Sleep(100 * time.Millisecond) {
		if n, _ := c.state(); n > before {
			return
		}
	}
	c.t.Fatalf("no machine counts within %v after %s", limit, after)
}
