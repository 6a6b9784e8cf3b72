package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/test/netlab"
	"github.com/skiffdb/skiff/test/process"
)

// node is a node of the cluster, whether it is up or not.
type node struct {
	listeners

	number  int
	host    *netlab.Host
	address string
	disk    Disk     // nil after the node was removed
	flags   []string // flags of skiff serve, for this node only
	command string   // path of the skiff binary
	log     *os.File // the node's standard error, across restarts
	removed bool     // guarded by Cluster.mu

	mu           sync.Mutex
	process      *process.Process // nil while the test keeps the node down
	run          *nodeRun         // nil while the process is not running the node
	former       retired
	mayExit      bool // an injected fault may make the process exit
	ignoresSyncs bool // the disk ignores syncs, so the process may exit at any time
}

// newNode creates a node with a host and a disk, without starting it.
func (c *Cluster) newNode() *node {
	c.t.Helper()
	host, err := c.lab.AddHost()
	if err != nil {
		c.t.Fatal(err)
	}

	i := len(c.nodes)
	log, err := os.OpenFile(filepath.Join(c.logs, fmt.Sprintf("node%d.log", i)),
		os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		c.t.Fatal(err)
	}

	n := &node{number: i, host: host, log: log, disk: c.options.Disk(c.t, i), address: address(host.IP())}
	n.command = cmp.Or(c.options.Command, c.binary)
	c.mu.Lock()
	c.nodes = append(c.nodes, n)
	c.mu.Unlock()

	if c.proxy != nil {
		if err := c.proxy.Serve(host, port); err != nil {
			c.t.Fatal(err)
		}
		n.address = address(host.Alias())
		n.flags = []string{"--listen", address(host.IP())}
	}
	return n
}

const port = 9490

func address(ip netip.Addr) string { return fmt.Sprintf("/ip4/%s/tcp/%d", ip, port) }

// start starts a node's process, which must not be running. others is the flag that lists the other
// members: --peer or --join.
func (c *Cluster) start(n *node, others string) {
	c.t.Helper()
	fmt.Fprintf(n.log, "--- start %s\n", time.Now().Format(time.RFC3339Nano))

	command := n.host.In(c.limited(n.command, "serve", n.address, "--insecure", "--dir", n.disk.Path(), "--events")...)
	if c.options.LogStore != "" {
		command = append(command, "--log-store", string(c.options.LogStore))
	}
	for _, a := range c.addresses() {
		if a != n.address {
			command = append(command, others, a)
		}
	}
	command = append(append(command, c.options.Flags...), n.flags...)

	n.mu.Lock() // event handlers must wait until n.process is set
	defer n.mu.Unlock()
	log := n.log
	if c.full != nil {
		log = c.full
	}
	p, err := process.Start(command, func(line []byte) { c.handleOutput(n, line) }, log)
	if err != nil {
		c.t.Fatal(err)
	}

	n.process, n.mayExit = p, false
	go c.watch(n, p)
}

// watch reports a process that exits by itself.
func (c *Cluster) watch(n *node, p *process.Process) {
	<-p.Done()
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.process != p: // it was stopped by the test
	case n.mayExit || n.ignoresSyncs:
		c.t.Logf("node %d has exited by itself: %v", n.number, p.Err())
	default:
		c.t.Errorf("node %d has exited by itself: %v", n.number, p.Err())
	}
}

// onStarted and onStopped handle the node's Started and Stopped events. One process can restart its
// node several times.
func (n *node) onStarted() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil { // otherwise the test is stopping it
		n.run = newNodeRun(n.address)
	}
}

func (n *node) onStopped() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.run
	n.run = nil
	if l == nil {
		return nil
	}
	return n.former.add(l)
}

// current returns the node's process, or nil if it is not running.
func (n *node) current() *process.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		return nil
	}
	select {
	case <-n.process.Done():
		return nil
	default:
		return n.process
	}
}

// handle returns the handle of the node's current run, or nil.
func (n *node) handle() *skiff.DB {
	if n.current() == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.run == nil {
		return nil
	}
	return n.run.handle.Load()
}

// release marks the node as down, and returns its process, or nil if it was down already.
func (n *node) release() *process.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.process
	n.process = nil
	return p
}

// AllowExit allows a node's process to exit by itself, until its next start.
func (c *Cluster) AllowExit(i int) { c.node(i).allowExit() }

func (n *node) allowExit() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mayExit = true
}

// kill kills the process, and reports whether the node was up.
func (n *node) kill() (wasUp bool, err error) {
	p := n.release()
	if p == nil {
		return false, nil
	}
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return true, err
	}
	<-p.Done()
	return true, n.onStopped()
}

// crash simulates a power loss of the node's host, including its disk.
func (n *node) crash() error {
	wasUp, err := n.kill()
	if err == nil && wasUp {
		err = n.disk.Crash()
	}
	return err
}

// stop shuts the process down gracefully.
func (n *node) stop() error {
	p := n.release()
	if p == nil {
		return nil
	}

	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-p.Done():
		return errors.Join(p.Err(), n.onStopped())
	case <-time.After(settleTime):
		err := p.Signal(syscall.SIGKILL)
		<-p.Done()
		return errors.Join(fmt.Errorf("not within %v", settleTime), err, n.onStopped())
	}
}

// signal sends a signal to the process, if it is running.
func (n *node) signal(s syscall.Signal) error {
	if p := n.current(); p != nil {
		return p.Signal(s)
	}
	return nil
}

// checkLog returns an error if the log has a data race or a panic.
func (n *node) checkLog() error {
	log, err := os.ReadFile(n.log.Name())
	if err != nil {
		return err
	}
	for _, bad := range []string{"DATA RACE", "panic: ", "fatal error: "} {
		if at := bytes.Index(log, []byte(bad)); at >= 0 {
			return fmt.Errorf("%s", log[at:min(len(log), at+8192)])
		}
	}
	return nil
}

// tail returns the end of the log.
func (n *node) tail() []byte {
	log, err := os.ReadFile(n.log.Name())
	if err != nil {
		return []byte(err.Error())
	}
	return log[max(0, len(log)-8192):]
}
