package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// splitCluster is three serve commands in a group. Node 0 was recovered, and has the key "new".
// Nodes 1 and 2 have returned, and have the key "old".
type splitCluster struct {
	t         *testing.T
	addresses []string
	dirs      []string
	running   [3]*clitest.Serving
	advice    string // what node 1 has printed
}

func newSplitCluster(t *testing.T) *splitCluster {
	ports, err := freeport.Addresses(3)
	require.NoError(t, err)
	c := &splitCluster{t: t}
	for i, port := range ports {
		c.addresses = append(c.addresses, port+"/http-path/orders")
		c.dirs = append(c.dirs, filepath.Join(t.TempDir(), fmt.Sprint(i)))
	}
	t.Cleanup(func() { c.stop(0, 1, 2) })

	peers := []string{"--peer", strings.Join(c.addresses, ",")}
	c.serve(peers, 0, 1, 2)
	c.awaitReady(0, 1, 2)
	c.stop(0)
	c.on(1).OK(t, "put", "old", "v")
	c.on(1).OK(t, "get", "old") // node 1 has applied it
	c.stop(1, 2)

	_, err = skiff.Recover(clitest.Bounded(t), c.dirs[0])
	require.NoError(t, err)
	c.serve(peers, 0)
	c.awaitReady(0)
	c.on(0).OK(t, "put", "new", "v")

	c.serve(peers, 1, 2)
	c.advice = c.running[1].AwaitLine(t, "waiting "+c.addresses[1]+": skiff: wait until ready")
	c.running[2].AwaitLine(t, "waiting "+c.addresses[2]+": skiff: wait until ready")
	return c
}

func (c *splitCluster) on(i int) *clitest.CLI { return clitest.On(c.addresses[i]) }

func (c *splitCluster) serve(flags []string, nodes ...int) {
	for _, i := range nodes {
		args := []string{c.addresses[i], "--dir", c.dirs[i], "--heartbeat-timeout", "300ms"}
		c.running[i] = clitest.StartServe(c.t, append(args, flags...)...)
	}
}

func (c *splitCluster) awaitReady(nodes ...int) {
	var readers sync.WaitGroup
	for _, i := range nodes { // a command blocks while nobody reads its log
		readers.Go(func() { c.running[i].AwaitReady(c.t, c.addresses[i]) })
	}
	readers.Wait()
}

func (c *splitCluster) stop(nodes ...int) {
	for _, i := range nodes {
		if s := c.running[i]; s != nil {
			s.Stop()
			s.Mute()
			s.AwaitCode(c.t)
			c.running[i] = nil
		}
	}
}

// rejoin stops nodes, moves their directories away, and starts them with flags.
func (c *splitCluster) rejoin(flags []string, nodes ...int) {
	c.stop(nodes...)
	for _, i := range nodes {
		require.NoError(c.t, os.Rename(c.dirs[i], c.dirs[i]+".moved"))
	}
	c.serve(flags, nodes...)
	c.awaitReady(nodes...)
}

// quoted returns the words of the advice that the group in pattern matches.
func (c *splitCluster) quoted(pattern string) []string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(c.advice)
	if match == nil {
		c.t.Fatalf("got the advice %q, want a match of %s", c.advice, pattern)
	}
	return strings.Fields(match[1])
}

// command returns the arguments of a command in the advice, for the directory of node i.
func (c *splitCluster) command(name string, i int) []string {
	args := c.quoted(`'skiff (` + name + ` DIR[^']*)'`)
	args[1] = c.dirs[i]
	return args
}

// wantOnly checks that the nodes accept writes, and have only one side's key.
func (c *splitCluster) wantOnly(kept, lost string, nodes ...int) {
	for _, i := range nodes {
		c.on(i).OK(c.t, "put", "after", "v")
		c.on(i).OK(c.t, "get", kept)
		if r := c.on(i).Run(c.t, "get", lost); r.Code == 0 {
			c.t.Errorf("node %d: got %+v, want no key %q", i, r, lost)
		}
	}
}

// Each case follows one sentence of the error of a superseded node.
func TestAdviceOfSupersededNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	t.Run("keep the data there", func(t *testing.T) {
		t.Parallel()
		c := newSplitCluster(t)
		saved := filepath.Join(t.TempDir(), "old.jsonl")
		if r := c.on(1).Run(t, "dump", saved, "--consistency", "stale"); r.Code != 0 {
			t.Errorf("dump the old side: got %+v, want exit code 0", r)
		}
		if text, err := os.ReadFile(saved); err != nil || !strings.Contains(string(text), `"key":"old"`) {
			t.Errorf("got the dump %q, %v, want the old side's key", text, err)
		}

		c.rejoin(c.quoted(`To keep the data there, .*?\((.*?)\)`), 1, 2)
		c.wantOnly("new", "old", 0, 1, 2)
	})

	t.Run("keep the data here", func(t *testing.T) {
		t.Parallel()
		c := newSplitCluster(t)
		c.stop(0, 1, 2)

		var reports [3]skiff.CheckReport
		for _, i := range []int{1, 2} {
			clitest.Unmarshal(t, c.on(i).OK(t, append(c.command("check", i), "-o", "json")...), &reports[i])
		}
		latest, other := 1, 2
		if reports[2].LogLast > reports[1].LogLast {
			latest, other = 2, 1
		}

		if r := c.on(latest).With("yes\n").Run(t, c.command("recover", latest)...); r.Code != 0 {
			t.Fatalf("recover: got %+v, want exit code 0", r)
		}
		c.serve([]string{"--peer", strings.Join(c.addresses, ",")}, latest)
		c.awaitReady(latest)
		c.rejoin([]string{"--join", c.addresses[latest]}, 0, other)
		c.wantOnly("old", "new", 0, 1, 2)
	})
}
