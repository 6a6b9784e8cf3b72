package consensus

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The test also fails if a new version of raft stores its configuration differently.
func TestGraceExtendsAndRestoresTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		want := func(grace, timeout, election time.Duration) {
			t.Helper()
			r.reloadMu.Lock()
			defer r.reloadMu.Unlock()
			r.setGrace(grace)
			c := editConfig(r.raft.Load(), func(*raft.Config) {})
			if c.HeartbeatTimeout != timeout || c.LeaderLeaseTimeout != timeout || c.ElectionTimeout != election {
				t.Errorf("grace %v: heartbeat %v, step-down %v, election %v", grace, c.HeartbeatTimeout, c.LeaderLeaseTimeout, c.ElectionTimeout)
			}
		}
		want(4*time.Second, 5*time.Second, 5*time.Second)
		require.NoError(t, r.CampaignNow())
		want(0, time.Second, time.Second)

		r.setElectionTimeout(3 * time.Second) // as for a slow disk
		want(4*time.Second, 5*time.Second, 5*time.Second)
		want(0, time.Second, 3*time.Second)
	})
}

// memNetwork is the Network of one host.
type memNetwork struct {
	net.Listener
	host *memnet.Host
}

func (n memNetwork) Dial(ctx context.Context, to string) (net.Conn, error) {
	return n.host.Dial(ctx, multiaddr.StringCast("/dns/"+to+"/tcp/1"))
}

func (memNetwork) DialSnapshot(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }
func (n memNetwork) Disconnect()                                          { _ = n.Close() }

// lateFollowers is a leader with a HeartbeatTimeout of a second, and two followers that never campaign.
type lateFollowers struct {
	leader   *Raft
	network  *memnet.Network
	cpuDelay atomic.Int64 // of the followers
}

func startLateFollowers(t *testing.T) *lateFollowers {
	c := &lateFollowers{network: memnet.New()}
	voters := []string{"a", "b", "c"}
	for _, name := range voters {
		host := c.network.Host(name)
		listener, err := host.Listen(t.Context(), multiaddr.StringCast("/dns/"+name+"/tcp/1"))
		require.NoError(t, err)
		r := newMember(t, name, new(testNode), time.Hour)
		r.Transport.cpuDelay = func() time.Duration { return time.Duration(c.cpuDelay.Load()) }
		if name == "a" {
			r = newMember(t, name, new(testNode), time.Second)
			c.leader = r
		}
		runMember(t, r, memNetwork{listener, host}, inMemoryLog(t, raft.NewInmemStore()), voters)
		t.Cleanup(func() { c.network.Down(name) })
	}
	for !c.leader.IsLeader() {
		time.Sleep(time.Second)
	}
	return c
}

func (c *lateFollowers) delayReplies(by, during time.Duration) {
	c.network.SetLink("b", "a", memnet.Link{Delay: by})
	c.network.SetLink("c", "a", memnet.Link{Delay: by})
	time.Sleep(during)
}

// A leader outlasts pauses of its followers only after they were late for lack of CPU. If its
// network is the cause, another leader will do better.
func TestLeaderWaitsOnlyForBusyFollowers(t *testing.T) {
	const late, pause = 550 * time.Millisecond, 1500 * time.Millisecond
	for _, test := range []struct {
		name                 string
		cpuDelay, replyDelay time.Duration
		recovery             time.Duration
		stays                bool
	}{
		{name: "late for lack of CPU", cpuDelay: late, replyDelay: late, recovery: 3 * time.Second, stays: true},
		{name: "late on the network", replyDelay: late, recovery: 3 * time.Second},
		{name: "busy, but in time", cpuDelay: late / 10, replyDelay: late / 10, recovery: 3 * time.Second},
		{name: "late long ago", cpuDelay: late, replyDelay: late, recovery: 30 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startLateFollowers(t)
				term := c.leader.CurrentTerm()
				c.cpuDelay.Store(int64(test.cpuDelay))
				c.delayReplies(test.replyDelay, 5*time.Second)
				c.cpuDelay.Store(0)
				c.delayReplies(0, test.recovery)
				if !c.leader.leadsIn(term) {
					t.Fatal("the leader has stepped down before the pause")
				}
				c.delayReplies(pause, 2*pause)
				if stays := c.leader.leadsIn(term); stays != test.stays {
					t.Errorf("the leader has stayed: got %v, want %v", stays, test.stays)
				}
			})
		})
	}
}
