package test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/cluster"
)

// The MTU lets the leader's heartbeats through, but not its entries. The leader reports that, and
// another node takes over.
func TestLeaderWithSmallMTU(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{})
	old := c.Leader()
	other := c.DB((old + 1) % 3)
	warned := c.Await(old, func(e cluster.Event) bool { return strings.Contains(e.Err, "MTU") })
	c.LimitPackets(old, 1000)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, other.WithContext(ctx).Put([]byte("k"), make([]byte, 2000), nil))
	c.Wait(warned, "node %d names the MTU", old)
	c.Heal()
	c.Settle(old)
	wantSameState(t, c)
}

// A leader whose syncs are slow hands over, and says why.
func TestLeaderWithSlowDisk(t *testing.T) {
	t.Parallel()
	c := cluster.NewLossy(t, cluster.Options{})
	slow := c.Leader()
	warned := c.Await(slow, func(e cluster.Event) bool { return strings.Contains(e.Err, "gave up the leadership: a commit takes") })
	c.SlowDisk(slow, 500*time.Millisecond)
	require.NoError(t, c.Client().Put([]byte("k"), nil, nil))
	c.Wait(warned, "node %d hands over", slow)
	if c.Leader() == slow {
		t.Errorf("node %d still leads", slow)
	}
	c.HealDisk(slow)
	c.Settle(slow)
}

// A follower whose syncs hang is not ready. It becomes ready again when the syncs complete.
func TestFollowerWithHungDisk(t *testing.T) {
	t.Parallel()
	c := cluster.NewLossy(t, cluster.Options{})
	hung := (c.Leader() + 1) % 3
	c.Settle(hung)
	notReady := c.Await(hung, func(e cluster.Event) bool { return e.Event == skiff.KindNotReady })
	c.SlowDisk(hung, 15*time.Second)
	require.NoError(t, c.Client().Put([]byte("k"), nil, nil))
	c.Wait(notReady, "node %d is not ready", hung)
	ready := c.Await(hung, func(e cluster.Event) bool { return e.Event == skiff.KindReady })
	c.HealDisk(hung)
	c.Wait(ready, "node %d is ready again", hung)
}
