package cluster

import (
	"cmp"
	"errors"
	"os/exec"
	"slices"
)

// SwapBinary restarts a node with another skiff binary, such as a released version. "" means the
// current version. It waits until the node has caught up and is a voter.
func (c *Cluster) SwapBinary(i int, command string) {
	c.t.Helper()
	c.Stop(i)
	c.Install(i, command)
	c.Restart(i)
	c.Settle(i)
	c.awaitVoter(c.node(i))
}

// Install sets the skiff binary for a node's next start. "" means the current version.
func (c *Cluster) Install(i int, command string) { c.node(i).command = cmp.Or(command, c.binary) }

// StartFails starts a stopped node with a skiff binary that must refuse to run, and returns its
// output. "" means the current version.
func (c *Cluster) StartFails(i int, command string) string {
	c.t.Helper()
	return c.serveFails(c.node(i), cmp.Or(command, c.binary))
}

// JoinFails starts an empty node that must fail to join through a member, and returns its output. ""
// means the current version.
func (c *Cluster) JoinFails(member int, command string) string {
	c.t.Helper()
	n := c.newNode()
	c.mu.Lock()
	n.removed = true
	c.mu.Unlock()
	return c.serveFails(n, cmp.Or(command, c.binary), "--join", c.Address(member))
}

func (c *Cluster) serveFails(n *node, command string, flags ...string) string {
	c.t.Helper()
	ctx, cancel := timeoutContext()
	defer cancel()

	serve := []string{command, "serve", n.address, "--insecure", "--dir", n.disk.Path()}
	args := n.host.In(slices.Concat(serve, c.options.Flags, n.flags, flags)...)
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if _, failed := errors.AsType[*exec.ExitError](err); !failed || ctx.Err() != nil {
		c.t.Fatalf("node %d: got %v, want it to exit with an error; its output is\n%s", n.number, err, out)
	}
	return string(out)
}
