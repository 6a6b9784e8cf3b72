package leveldb

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// trio is a program on three machines with ActiveOne and default timeouts.
type trio struct {
	*machines
	addresses []string
	network   *memnet.Network
	nodes     [3]atomic.Pointer[skiff.Node] // the latest argument of OnNode
	disks     [3]*simdisk.Disk              // nil without simulateDisk
	opened    chan activeProcess
	running   [3]sync.WaitGroup
}

// activeProcess is a process whose OpenFile has returned.
type activeProcess struct {
	*DB
	machine int
	node    *skiff.Node
	lost    <-chan struct{}
}

// passive returns the index of the first or second other machine.
func (p activeProcess) passive(n int) int { return (p.machine + n) % 3 }

func (p activeProcess) isLost() bool { return isClosed(p.lost) }

// onTrio runs a test in a bubble, once one machine is active and the others wait for the lock.
// prepare, if not nil, configures a machine.
func onTrio(t *testing.T, prepare func(c *trio, i int), test func(t *testing.T, c *trio, active activeProcess)) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) { runTrio(t, prepare, test) })
}

// runTrio is onTrio without a bubble of its own.
func runTrio(t *testing.T, prepare func(c *trio, i int), test func(t *testing.T, c *trio, active activeProcess)) {
	c := newTrio(t, memnet.New(), prepare)
	for i := range c.replicas {
		c.launch(i)
		defer c.kill(i)
	}

	active := c.nextActive(time.Minute)
	time.Sleep(time.Second)
	test(t, c, active)
}

// newTrio returns three machines on which no process runs yet.
func newTrio(t *testing.T, network *memnet.Network, prepare func(c *trio, i int)) *trio {
	c := &trio{machines: newMachinesOn(t, network, 3), network: network, opened: make(chan activeProcess, 3)}
	for i, r := range c.replicas {
		c.addresses = append(c.addresses, r.address)
		r.options.Timing, r.options.StateOptions, r.options.Logger = skiff.Timing{}, uncached, clustertest.Logger()

		r.onNode = func(_ string, node *skiff.Node) { c.nodes[i].Store(node) }
		if prepare != nil {
			prepare(c, i)
		}
	}
	return c
}

// split partitions all machines from each other, so that none has a quorum.
func (c *trio) split() { c.network.Partition(c.addresses) }

// uncached makes each read go to a table file in which values can be found.
var uncached = &opt.Options{BlockCacher: opt.NoCacher, Compression: opt.NoCompression, WriteBuffer: 256 << 10}

func (c *trio) simulateDisk(i int) {
	c.disks[i] = simdisk.New(uint64(i))
	c.disks[i].OnlyLogWaits()
	c.replicas[i].startContext = disk.With(context.Background(), c.disks[i])
}

// launch starts a process on a machine, and waits for its node.
func (c *trio) launch(i int) {
	c.restart(i)
	r, before := c.replicas[i], c.nodes[i].Load()
	c.network.Up(r.address)

	c.running[i].Go(func() {
		db, err := r.openFile(c.path(i, "db"), nil)
		if err != nil {
			if c.nodes[i].Load() != nil {
				c.t.Errorf("machine %d: %v", i, err)
			}
			return
		}

		a := db.backend.(*activeMember)
		c.opened <- activeProcess{DB: db, machine: i, node: a.node, lost: r.lost}
		<-a.node.Done()
		if context.Cause(a.ctx) == errClosedByProgram {
			return // Close stops the member
		}
		_ = a.stop()
	})

	clustertest.Until(c.t, "OnNode is called", func() bool { return c.nodes[i].Load() != before })
}

// kill ends a machine's process without a message to the others.
func (c *trio) kill(i int) {
	c.network.Down(c.replicas[i].address)
	if node := c.nodes[i].Swap(nil); node != nil {
		_ = node.Stop(testhook.Crash())
	}
	c.running[i].Wait()
}

// nextActive waits for the next process that opens the database.
func (c *trio) nextActive(within time.Duration) (p activeProcess) {
	c.t.Helper()
	select {
	case p = <-c.opened:
	case <-time.After(within):
		c.t.Fatalf("no machine has become active within %v", within)
	}
	return p
}
