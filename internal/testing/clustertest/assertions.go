package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Put writes a new value through node i and returns it.
func (c *Cluster) Put(i int, key string) (value string) {
	c.T.Helper()
	value = fmt.Sprintf("%s by %d, %x", key, i, rand.Uint64())
	if err := c.Node(i).DB().Put([]byte(key), []byte(value), nil); err != nil {
		c.T.Fatalf("put on node %d: %v", i, err)
	}
	return value
}

// WantEverywhere checks the value of a key on all running nodes.
func (c *Cluster) WantEverywhere(key, value string) {
	c.T.Helper()
	for i := range c.Nodes {
		if n := c.Node(i); n != nil {
			if v, err := n.DB().Get([]byte(key), nil); err != nil || string(v) != value {
				c.T.Errorf("node %d: %s is %q, %v, want %q", i, key, v, err, value)
			}
		}
	}
}

// WantSameState compares the states of all running nodes. There must be no concurrent writes.
func (c *Cluster) WantSameState() {
	c.T.Helper()
	ctx := Context(c.T)
	var first skiff.Checksum
	for i := 0; i < len(c.Nodes); i++ {
		n := c.Node(i)
		if n == nil {
			continue
		}
		sum, err := n.Checksum(ctx)
		switch {
		case err != nil:
			c.T.Fatalf("checksum of node %d: %v", i, err)
		case sum.Index > first.Index:
			// Either this is the first node, or an abandoned write was applied late. Start over
			// with this checksum.
			first = sum
			if i > 0 {
				i = -1
			}
		case sum.Sum != first.Sum:
			c.T.Errorf("states differ at index %d: %s has %s, %s has %s",
				sum.Index, first.Address, first, sum.Address, sum)
		}
	}
}

// WantOneCluster waits until the running nodes are ready, checks that they have the same cluster
// ID, and returns it.
func (c *Cluster) WantOneCluster() (id string) {
	c.T.Helper()
	for i := range c.Nodes {
		n := c.Node(i)
		if n == nil {
			continue
		}
		if err := n.WaitReady(Context(c.T)); err != nil {
			c.T.Fatalf("node %d is not ready: %v", i, err)
		}
		// The cluster ID is in one of the first log entries.
		if err := n.ReadConsensus(Context(c.T)); err != nil {
			c.T.Fatalf("node %d: %v", i, err)
		}
		switch own := n.Stats().ClusterID; {
		case own == "":
			c.T.Errorf("node %d is ready and has no cluster id", i)
		case id == "":
			id = own
		case own != id:
			c.T.Errorf("node %d is in cluster %s, others in %s", i, own, id)
		}
	}
	return id
}

// WaitValue waits until a key has a value.
func (c *Cluster) WaitValue(node int, key []byte, value string) {
	c.T.Helper()
	ctx := Context(c.T)
	for ctx.Err() == nil {
		v, err := c.Node(node).DB().WithContext(ctx).Get(key, nil)
		switch {
		case err == nil && string(v) == value:
			return
		case err != nil && err != leveldb.ErrNotFound:
			c.T.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	c.T.Fatal(context.Cause(ctx))
}

// WaitProblem waits until WaitReady fails on node i, and returns the error: the reason why the node
// cannot become a member.
func (c *Cluster) WaitProblem(i int) error {
	c.T.Helper()
	err := c.Node(i).WaitReady(Context(c.T))
	if err == nil {
		c.T.Errorf("node %d has become a member", i)
	}
	return err
}

// Until polls ok until it returns true, and fails the test after five minutes. Use it for
// conditions that have no event.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for ctx := Context(t); !ok(); time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("timed out waiting until: %s", what)
		}
	}
}

// NextOf returns the next event of type E, and discards events of other types.
func NextOf[E skiff.Event](t testing.TB, s *skiff.Subscription) E {
	t.Helper()
	for {
		select {
		case e, ok := <-s.C:
			if !ok {
				t.Fatal("the subscription was closed")
			}
			if e, ok := e.(E); ok {
				return e
			}
		case <-Context(t).Done():
			t.Fatalf("no %T", *new(E))
		}
	}
}
