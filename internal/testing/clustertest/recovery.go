package clustertest

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func (c *Cluster) DirOf(i int) string { return filepath.Join(c.Dir, fmt.Sprint(i)) }

// Recover makes node i, which must be stopped, the only member of a new cluster.
func (c *Cluster) Recover(i int) skiff.RecoverReport {
	c.T.Helper()
	report, err := skiff.Recover(Context(c.T), c.DirOf(i))
	if err != nil {
		c.T.Fatalf("recover node %d: %v", i, err)
	}
	return report
}

// AwaitedText is an io.Writer for a log handler. It closes Seen at the first line that contains
// Text.
type AwaitedText struct {
	Text string
	once sync.Once
	Seen chan struct{}
}

func (a *AwaitedText) Write(line []byte) (int, error) {
	if strings.Contains(string(line), a.Text) {
		a.once.Do(func() { close(a.Seen) })
	}
	return len(line), nil
}

// Refusals captures the log of node i from its next start. The returned function waits until the
// node logs that it refused a connection because of a cluster ID mismatch.
func (c *Cluster) Refusals(i int) (wait func()) {
	a := &AwaitedText{Text: "cluster mismatch", Seen: make(chan struct{})}
	c.ChangeNode = func(j int, o *skiff.Options) {
		if i == j {
			o.Logger = slog.New(slog.NewTextHandler(a, &slog.HandlerOptions{Level: slog.LevelDebug}))
		}
	}

	return func() {
		c.T.Helper()
		select {
		case <-a.Seen:
		case <-Context(c.T).Done():
			c.T.Fatal("no connection was refused")
		}
	}
}

// WantOnly checks that the nodes in has store the key with this value, and that the nodes in hasNot
// lack the key.
func (c *Cluster) WantOnly(key, value string, has, hasNot []int) {
	c.T.Helper()
	for _, i := range has {
		if v, err := c.Node(i).DB().Get([]byte(key), nil); err != nil || string(v) != value {
			c.T.Errorf("node %d: %s is %q, %v, want %q", i, key, v, err, value)
		}
	}
	for _, i := range hasNot {
		if v, err := c.Node(i).DB().WithConsistency(skiff.StaleReads).Get(
			[]byte(key), nil); err != leveldb.ErrNotFound {
			c.T.Errorf("node %d: %s is %q, %v, want nothing", i, key, v, err)
		}
	}
}

// Check runs skiff.Check on the directory of node i, which must be stopped. It fails the test if a
// problem is not repairable.
func (c *Cluster) Check(i int) skiff.CheckReport {
	c.T.Helper()
	report, err := skiff.Check(Context(c.T), c.DirOf(i))
	if err != nil || slices.ContainsFunc(report.Problems, func(p skiff.Problem) bool { return !p.Repairable }) {
		c.T.Errorf("check of node %d: got %+v, %v, want only repairable problems", i, report, err)
	}
	return report
}

func (c *Cluster) Identity(i int) string {
	c.T.Helper()
	data, err := os.ReadFile(filepath.Join(c.DirOf(i), "skiff.json"))
	require.NoError(c.T, err)
	return string(data)
}

// RecoverFails checks that Recover refuses the directory of node i, which must be running.
func (c *Cluster) RecoverFails(i int) {
	c.T.Helper()
	if _, err := skiff.Recover(Context(c.T), c.DirOf(i)); !errors.Is(err, skiff.ErrInUse) {
		c.T.Errorf("recover of running node %d: %v, want ErrInUse", i, err)
	}
}

// MoveTo assigns new addresses to the nodes, which must be stopped. It returns a map from old to
// new addresses.
func (c *Cluster) MoveTo(next []string) map[string]string {
	moves := map[string]string{}
	for i, to := range next {
		moves[c.Addrs[i]] = to
	}
	copy(c.Addrs, next)
	return moves
}

func (c *Cluster) Relocate(moves map[string]string, nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		r, err := skiff.Relocate(Context(c.T), c.DirOf(i), moves)
		if err != nil {
			c.T.Fatalf("relocate node %d: %v", i, err)
		}
		if want := slices.Sorted(slices.Values(c.Addrs)); r.Address != c.Addrs[i] || !slices.Equal(r.Members, want) {
			c.T.Errorf("relocate node %d: %+v, want %s of %s", i, r, c.Addrs[i], want)
		}
	}
}

// WipeAndReturn deletes the data of a node and restarts it.
func (c *Cluster) WipeAndReturn(i int) {
	c.T.Helper()
	c.StopAbruptly(i)
	c.Wipe(i)
	c.Start(i)
	c.WaitReady()
	c.WantOneCluster()
}

// WantStopped waits until node i has stopped itself, and returns the reason.
func (c *Cluster) WantStopped(i int) error {
	c.T.Helper()
	select {
	case <-c.Node(i).Done():
	case <-Context(c.T).Done():
		c.T.Fatalf("node %d is still running", i)
	}
	return c.Node(i).Err()
}

// TransferBetween transfers leadership back and forth between nodes a and b, the given number of
// times.
func (c *Cluster) TransferBetween(a, b, times int) {
	c.T.Helper()
	for range times {
		next := a
		if c.WaitLeader() == a {
			next = b
		}
		require.NoError(c.T, c.Node(a).TransferLeadership(Context(c.T), c.Addrs[next]))
	}
}

// WantEverywhereBut checks that the key exists on every running node, skipping the node numbered
// not.
func (c *Cluster) WantEverywhereBut(not int, key string) {
	c.T.Helper()
	for i := range c.Nodes {
		if n := c.Node(i); n != nil && i != not {
			if _, err := n.DB().WithContext(Context(c.T)).Get([]byte(key), nil); err != nil {
				c.T.Errorf("read %s on node %d: %v", key, i, err)
			}
		}
	}
}

// WantNoLeaderAmong sleeps for 20 heartbeat timeouts, and then checks that none of the nodes knows
// a leader.
func (c *Cluster) WantNoLeaderAmong(nodes ...int) {
	c.T.Helper()
	time.Sleep(20 * c.Options.HeartbeatTimeout)
	for _, i := range nodes {
		if leader := c.Node(i).Leader(); leader != "" {
			c.T.Errorf("node %d follows %s, want it to follow none", i, leader)
		}
	}
}
