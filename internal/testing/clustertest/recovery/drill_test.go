package recovery_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A drill is a node that was restored or recovered for a trial, while production keeps running.

// noticeTime is longer than any node takes to find another cluster at a member's address.
// The slowest check, that for split brain, runs once a minute.
const noticeTime = 70 * time.Second

func withoutPeers(*skiff.Options) {}

// addDeadReplica adds a read replica, and kills it.
func (c *history) addDeadReplica() (replica int) {
	replica = c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
	c.WaitReady()
	c.StopAbruptly(replica)
	return replica
}

// serveUnnoticed starts node i without Peers, and lets it serve behind a partition, which then heals.
func (c *history) serveUnnoticed(i int) {
	c.T.Helper()
	c.Joiners[i] = withoutPeers
	c.Isolate(i)
	c.Start(i)
	c.wantServing(i)
	c.Net.Heal()
}

// startRefusedDrill replaces node i by a drill, which the running cluster refuses.
func (c *history) startRefusedDrill(i int, remake remaker) {
	c.T.Helper()
	c.Stop(i)
	remake(c, i)
	c.Joiners[i] = withoutPeers
	c.Start(i)
	c.wantRefused(i)
}

// wantRefused checks that the drill i accepts no write, and says how to remove its address.
func (c *history) wantRefused(i int) {
	c.T.Helper()
	if c.accepts(i) {
		c.T.Fatalf("the drill at node %d accepts a write", i)
	}

	err := c.Node(i).WaitReady(clustertest.ShortContext(c.T))
	advice := "skiff leave " + c.Addrs[i]
	if !errors.Is(err, skiff.ErrPeersDisagree) || !strings.Contains(err.Error(), advice) {
		c.T.Fatalf("node %d: got %v, want ErrPeersDisagree with %q", i, err, advice)
	}
}

// A read replica dies, and a drill gets its address. Production cannot refuse the drill, because it
// has no leader just then.
func TestDrillAtReplicaAddressStopsNobody(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		replica := c.addDeadReplica()
		c.replaceBy(replica, func(c *history, i int) {
			c.restore(i)
			c.Joiners[i] = withoutPeers
		})

		for voter := range 3 {
			c.Start(voter)
		}
		time.Sleep(noticeTime)
		c.wantServing(0, 1, 2, replica)
	})
}

// The drill's data is a recovered copy of a voter's directory. The copy is older than the replica,
// so Relocate accepts the replica's address.
func TestRecoveredCopyAtReplicaAddressStopsNobody(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		copied := filepath.Join(t.TempDir(), "copy")
		c.Stop(2)
		require.NoError(t, os.CopyFS(copied, os.DirFS(c.DirOf(2))))
		c.Start(2)

		replica := c.addDeadReplica()
		c.Wipe(replica)
		require.NoError(t, os.Rename(copied, c.DirOf(replica)))
		c.Recover(replica)
		_, err := skiff.Relocate(t.Context(), c.DirOf(replica), map[string]string{c.Addrs[2]: c.Addrs[replica]})
		require.NoError(t, err)
		c.serveUnnoticed(replica)

		time.Sleep(noticeTime)
		c.wantServing(0, 1, 2, replica)
	})
}

// Node 3 was down while the drill's address passed from a voter to a read replica.
func TestDrillAtFormerVoterAddressStopsNoStaleMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 5)
		c.Stop(3)
		c.Stop(0)
		c.Leave(1, 0)
		c.Wipe(0)
		c.Joiners[0] = func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(1), true }
		c.Start(0)
		c.WaitReady()

		c.StopAbruptly(0)
		c.restore(0)
		c.serveUnnoticed(0)

		c.Start(3)
		time.Sleep(noticeTime)
		c.wantServing(3, 1, 2, 4, 0)
	})
}

// Production is down for minutes beside a drill that it has refused.
func TestRefusedDrillStaysRefused(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.startRefusedDrill(0, remake)

		c.StopAbruptly(1)
		c.StopAbruptly(2)
		time.Sleep(noticeTime)
		c.wantRefused(0)

		c.Start(1)
		c.Start(2)
		c.wantServing(1, 2)
		c.wantRefused(0)
	})
}

// Only the cluster that has refused a drill can unlist it. Other nodes at its addresses cannot.
func TestStrangersDoNotEndRefusal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, startStranger := range map[string]func(c *history, i int){
		"empty nodes": func(c *history, i int) {
			c.Wipe(i)
			c.Joiners[i] = clustertest.Standby
			c.Start(i)
		},
		"other drills": func(c *history, i int) {
			c.restore(i)
			c.Joiners[i] = withoutPeers
			c.Start(i)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := newHistory(t, 3)
				c.startRefusedDrill(0, (*history).restore)

				c.StopAbruptly(1)
				c.StopAbruptly(2)
				startStranger(c, 1)
				startStranger(c, 2)
				time.Sleep(noticeTime)
				c.wantRefused(0)
			})
		})
	}
}

// The leader that has refused the drill is gone when production removes the address.
func TestRefusalEndsWhenAnyLeaderUnlists(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 5)
		c.startRefusedDrill(0, (*history).restore)

		c.Isolate(0)
		c.Stop(c.LeaderAmong(1, 2, 3, 4))
		c.Leave(c.Running()[1], 0)
		c.wantRefused(0)

		c.Net.Heal()
		c.wantServing(0)
	})
}

// A real recovery is started too early, while the old cluster still has a leader.
func TestRefusalEndsWithRestart(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.startRefusedDrill(0, remake)
		c.StopAbruptly(1)
		c.StopAbruptly(2)
		c.wantRefused(0)
		if got := c.Node(0).Stats().WaitingFor; !strings.Contains(got, "restart this node") {
			t.Errorf("got the reason %q, want advice to restart the node", got)
		}

		c.Stop(0)
		c.Start(0)
		c.wantServing(0)
	})
}

// Node 2 was down while both other voters were replaced, so it knows no member that could tell it
// of the removal. It must find out before WaitReady fails, because most programs then exit.
func TestVoterWhoseFellowsWereReplacedAsksItsCallers(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.Stop(2)
		first, second := c.Add(clustertest.Standby), c.Add(clustertest.Standby)
		c.Join(0, first)
		c.Join(0, second)
		c.WaitReady()

		for old := range 2 {
			c.Leave(first, old)
			c.Stop(old)
		}
		remake(c, 0)
		c.serveUnnoticed(0)

		for _, fellow := range c.AddrsOf(first, second) { // the removed machine answers first
			c.Net.SetLink(fellow, c.Addrs[2], memnet.Link{Delay: 50 * time.Millisecond})
		}
		require.NoError(t, c.Start(2).WaitReady(clustertest.Context(t)))
		c.wantServing(2, 0)
	})
}

// A partition hides the drill from the majority, so only one voter is superseded. The error's advice
// for that case needs no recovery.
func TestRemovalFreesSupersededMinority(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 5)
		c.Stop(0)
		c.Stop(4)
		c.restore(0)
		c.Joiners[0] = withoutPeers
		for _, voter := range c.AddrsOf(1, 2, 3) {
			c.Net.Cut(voter, c.Addrs[0])
			c.Net.Cut(c.Addrs[0], voter)
		}
		c.Start(0)
		c.wantServing(0)
		c.Start(4)
		c.wantSuperseded(4)

		c.Stop(0)
		c.Leave(1, 0)
		c.wantServing(4, 1)
	})
}

// The only member of the new cluster at an old address loses its disk, and starts with its old
// Peers. If the old voters resumed and admitted it, both clusters would accept writes.
func TestEmptiedSuccessorFreesNobody(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.replaceBy(0, remake)
		first, second := c.Add(clustertest.Standby), c.Add(clustertest.Standby)
		c.Join(0, first)
		c.Join(0, second)
		c.WaitReady()

		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)

		c.StopAbruptly(0)
		c.Wipe(0)
		c.Start(0)
		time.Sleep(noticeTime)
		c.wantSuperseded(1, 2)
		c.wantServing(first, second)
	})
}
