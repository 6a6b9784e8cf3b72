// Package cluster runs a cluster of processes, each in its own network namespace, into which
// package nemesis can inject faults.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/test/netlab"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/proxy"
)

// Options configure a cluster.
type Options struct {
	Nodes    int            // 0 means three
	LogStore skiff.LogStore // "" means the default
	Flags    []string       // flags of skiff serve, for all nodes
	Command  string         // path of the skiff binary; "" means the current version

	// Limit sets the resource limits of the processes, as arguments of the shell's ulimit.
	Limit string
	// NobodyReads redirects the log of each process to a full pipe that is never read.
	NobodyReads bool

	// Disk creates the disk of node i. If it is nil, nodes use temporary directories.
	Disk func(t testing.TB, i int) Disk

	proxied bool // all links use a proxy
}

// Cluster is a cluster whose nodes are "skiff serve" processes, each on its own host. It implements
// faults.Cluster, nemesis.System, and the optional nemesis interfaces for wiping disks, changing
// membership and moving leadership. An unexpected failure of an operation fails the test.
//
// Only the test's goroutine may change the cluster. Members, DB and Client may be called
// concurrently.
type Cluster struct {
	t       testing.TB
	options Options
	lab     *netlab.Lab
	proxy   *proxy.Proxy // nil if links are direct
	full    *os.File     // a full pipe, with Options.NobodyReads
	binary  string       // path of the current version's skiff binary
	logs    string       // directory of the nodes' logs
	leaders leaders
	client  *skiff.DB

	mu    sync.Mutex
	nodes []*node // indexed by node number; includes removed nodes
}

// New starts a cluster and waits until it is ready. The cluster is stopped when the test finishes.
// The test is skipped if the machine lacks a prerequisite.
func New(t testing.TB, o Options) *Cluster {
	t.Helper()
	if err := netlab.Missing(); err != nil {
		t.Skip(err)
	}

	if o.Nodes == 0 {
		o.Nodes = 3
	}
	if o.Disk == nil {
		o.Disk = Directory
	}

	t.TempDir() // registered first, so it is removed after c.end has run
	c := &Cluster{t: t, options: o, logs: t.ArtifactDir()}
	var err error
	if c.binary, err = process.Binary(); err != nil {
		t.Fatal(err)
	}
	if c.lab, err = netlab.New(); err != nil {
		t.Fatal(err)
	}

	if o.proxied {
		c.proxy = proxy.New(c.lab, faults.Seed())
	}
	if o.NobodyReads {
		c.full = fullPipe(t)
	}
	t.Cleanup(c.end)

	for range o.Nodes {
		c.newNode()
	}
	c.bootstrap()
	return c
}

// bootstrap starts the nodes for the first time, as the initial members of a cluster.
func (c *Cluster) bootstrap() {
	c.t.Helper()
	var ready []<-chan struct{}
	for _, n := range c.nodes {
		ready = append(ready, n.await(func(e Event) bool { return e.Event == skiff.KindReady }))
		c.start(n, "--peer")
	}

	for i, n := range c.nodes {
		c.Wait(ready[i], "node %d is ready", n.number)
	}
	c.dialAll()
}

// addresses returns the addresses of the members.
func (c *Cluster) addresses() (addresses []string) {
	for _, i := range c.Members() {
		addresses = append(addresses, c.node(i).address)
	}
	return addresses
}

// dialAll creates the client that knows all nodes. It is closed when the test finishes.
func (c *Cluster) dialAll() {
	c.t.Helper()
	ctx, cancel := timeoutContext()
	defer cancel()
	db, err := skiff.Dial(ctx, c.addresses(), skiff.DialOptions{})
	if err != nil {
		c.t.Fatal(err)
	}

	c.client = db
	c.t.Cleanup(func() { c.must(db.Close(), "close the client") })
}

func (c *Cluster) node(i int) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i]
}

// DB implements faults.Cluster. It returns a handle that stops working when the node stops. It
// returns nil while the node is down, or has not been reached yet.
func (c *Cluster) DB(i int) *skiff.DB {
	c.mu.Lock()
	n := c.nodes[i]
	removed := n.removed
	c.mu.Unlock()
	if removed {
		return nil
	}
	return n.handle()
}

// Client implements faults.Cluster: it returns a handle of a client that knows all nodes.
func (c *Cluster) Client() *skiff.DB { return c.client }

// Address returns the address of a node.
func (c *Cluster) Address(i int) string { return c.node(i).address }

// IP returns the IP address of a node's host, not that of its proxy.
func (c *Cluster) IP(i int) string { return c.node(i).host.IP().String() }

// end kills all processes, and reports errors in their logs.
func (c *Cluster) end() {
	for _, n := range c.nodes {
		_, err := n.kill()
		c.must(errors.Join(err, n.former.close(), n.checkLog()), "node %d", n.number)
	}

	for _, n := range c.nodes {
		if c.t.Failed() {
			c.t.Logf("the log of node %d ends with\n%s", n.number, n.tail())
		}
		c.must(n.log.Close(), "close the log of node %d", n.number)
		if n.disk != nil {
			c.must(n.disk.Close(), "close the disk of node %d", n.number)
		}
	}

	if c.proxy != nil {
		c.must(c.proxy.Close(), "close the proxy")
	}
	c.must(c.lab.Close(), "remove the network")
}

// must marks the test as failed if err is not nil, but does not stop it.
func (c *Cluster) must(err error, what string, args ...any) {
	c.t.Helper()
	if err != nil {
		c.t.Errorf("%s: %v", fmt.Sprintf(what, args...), err)
	}
}

// settleTime is the timeout of all operations. It is long, so that a busy machine with few cores
// does not cause failures.
const settleTime = 5 * time.Minute

func timeoutContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), settleTime)
}

// Wait waits until happened is closed, and fails the test after settleTime.
func (c *Cluster) Wait(happened <-chan struct{}, what string, args ...any) {
	c.t.Helper()
	select {
	case <-happened:
	case <-time.After(settleTime):
		c.t.Fatalf("%s: not within %v", fmt.Sprintf(what, args...), settleTime)
	}
}
