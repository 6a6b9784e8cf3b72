package faults_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var forgetful = flag.Int("faults.forgetful", 10, "how often a majority continues without writes that it has forgotten")

// Two of three disks are rolled back, and those two nodes accept new writes. Then all nodes are
// killed and restarted before the third node is repaired. Regardless of which node is elected
// first, the two nodes remain the cluster and keep the last acknowledged write. The third node
// reports ErrDiverged, and is repaired by wiping its directory.
func TestMajorityForgetsWrites(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for round := range *forgetful {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				if round%2 > 0 { // responses arrive after the member has stopped waiting
					c.SetLinks(skifftest.Link{Delay: 20 * time.Millisecond})
				}
				forgetWrites(t, c)
			})
		})
	}
}

func forgetWrites(t *testing.T, c *skifftest.Cluster) {
	rnd := rand.New(rand.NewPCG(c.Seed(), 1))
	pause := func(most time.Duration) { time.Sleep(time.Duration(rnd.Int64N(int64(most)))) }

	put(t, c, "old")
	c.WantSame()
	for _, i := range c.Members() {
		c.CopyDisk(i)
	}

	for range 1 + rnd.IntN(4) {
		c.Transfer(rnd.IntN(3))
		put(t, c, "forgotten")
	}
	pause(20 * time.Second)

	third := rnd.IntN(3)
	for _, i := range rnd.Perm(3) {
		if rnd.IntN(2) == 0 {
			c.Stop(i)
		} else {
			c.Kill(i)
		}
	}

	for _, i := range c.Members() {
		if i != third {
			c.PutBackDisk(i)
			c.Restart(i)
		}
	}

	last := 1 + rnd.IntN(50)
	for i := range last {
		require.NoError(t, c.Client().Put([]byte("last"), fmt.Append(nil, i+1), nil))
	}
	pause(time.Second)

	c.Restart(third)
	pause(5 * time.Second)

	for _, i := range rnd.Perm(3) {
		c.Kill(i)
	}
	for _, i := range rnd.Perm(3) {
		c.Restart(i)
	}

	select {
	case <-c.Node(third).Done():
	case <-time.After(30 * time.Second):
	}

	// A crash may have reset the third node's state to a point before the histories diverge. In
	// that case it rejoins normally.
	diverged := c.Node(third).Err()
	if diverged != nil && !errors.Is(diverged, skiff.ErrDiverged) {
		t.Errorf("node %d has ended: %v", third, diverged)
	}

	c.WaitReady() // waits for the other two nodes
	for _, i := range c.Members() {
		if i == third {
			continue
		}
		if err := c.Node(i).Err(); err != nil {
			t.Errorf("node %d has ended: %v", i, err)
		} else if v, err := c.DB(i).Get([]byte("last"), nil); err != nil || string(v) != fmt.Sprint(last) {
			t.Errorf("node %d has %q, %v, and %d was acknowledged", i, v, err, last)
		}
	}
	c.WantSame()

	if t.Failed() || diverged == nil {
		return
	}
	c.Wipe(third)
	c.Restart(third)
	c.Settle(third)
	c.WantSame()
}
