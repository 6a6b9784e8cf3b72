package consensus

import (
	"context"
	"net"
	"slices"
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
				t.Errorf("grace %v: heartbeat %v, step-down %v, election %v; want %v, %v and %v",
					grace, c.HeartbeatTimeout, c.LeaderLeaseTimeout, c.ElectionTimeout, timeout, timeout, election)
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

// voters are the members of the clusters in this file.
var voters = []string{"a", "b", "c"}

// runOn starts one of voters on a network.
func runOn(t *testing.T, network *memnet.Network, r *Raft) {
	name := r.config.Self
	host := network.Host(name)
	listener, err := host.Listen(t.Context(), multiaddr.StringCast("/dns/"+name+"/tcp/1"))
	require.NoError(t, err)
	runMember(t, r, memNetwork{listener, host}, inMemoryLog(t, raft.NewInmemStore()), voters)
	t.Cleanup(func() { network.Down(name) })
}

// lateFollowers is a leader with a HeartbeatTimeout of a second, and two followers that never campaign.
type lateFollowers struct {
	leader   *Raft
	network  *memnet.Network
	cpuDelay atomic.Int64 // of the followers
}

func startLateFollowers(t *testing.T) *lateFollowers {
	c := &lateFollowers{network: memnet.New()}
	for _, name := range voters {
		r := newMember(t, name, new(testNode), time.Hour)
		r.Transport.cpuDelay = func() time.Duration { return time.Duration(c.cpuDelay.Load()) }
		if name == "a" {
			r = newMember(t, name, new(testNode), time.Second)
			c.leader = r
		}
		runOn(t, c.network, r)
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

// awaitLeader returns the index of the first member that leads, and the time until it did.
func awaitLeader(members []*Raft) (index int, took time.Duration) {
	for begun := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if i := slices.IndexFunc(members, (*Raft).IsLeader); i >= 0 {
			return i, time.Since(begun)
		}
	}
}

// Idle followers wait longer for a silent leader only if it was busy, and wants to stay.
func TestFollowersWaitOnlyForBusyLeader(t *testing.T) {
	const timeout = time.Second
	for _, test := range []struct {
		name               string
		stays              bool
		cpuDelay, recovery time.Duration
		timeouts           time.Duration // until the next leader, less the age of the last heartbeat
	}{
		{name: "busy, and stays", stays: true, cpuDelay: timeout, timeouts: busyPeerTimeouts},
		{name: "busy, and may hand over", cpuDelay: timeout, timeouts: 1},
		{name: "idle", stays: true, timeouts: 1},
		{name: "busy a while ago", stays: true, cpuDelay: timeout, recovery: 6 * timeout, timeouts: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				var members []*Raft
				var cpuDelay atomic.Int64
				for _, name := range voters {
					r := newMember(t, name, &testNode{stays: test.stays}, timeout)
					r.Transport.cpuDelay = func() time.Duration { return time.Duration(cpuDelay.Load()) }
					runOn(t, network, r)
					members = append(members, r)
				}
				awaitLeader(members)
				cpuDelay.Store(int64(test.cpuDelay))
				time.Sleep(10 * timeout)
				cpuDelay.Store(0)
				time.Sleep(test.recovery)

				leader, _ := awaitLeader(members)
				network.Down(voters[leader])
				_, took := awaitLeader(slices.Delete(members, leader, leader+1))
				if want := test.timeouts * timeout; took < want-timeout/2 || took > want+3*timeout/2 {
					t.Errorf("the failover took %v, want about %v", took, want)
				}
			})
		})
	}
}
