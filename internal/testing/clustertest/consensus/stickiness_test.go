package consensus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// After the leader is lost, the first candidate usually wins, even though the other nodes' election
// timeouts have not expired yet. It loses only if another node has received a later heartbeat.
func TestFirstCandidateIsElected(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.EndHeartbeats()

		const rounds = 20
		elected := 0
		for range rounds {
			time.Sleep(5 * time.Second) // all nodes are connected again
			var others []string         // all nodes except the leader, which is cut off next
			stands := make(chan string, 100)
			var subs []*skiff.Subscription
			for _, n := range c.Nodes {
				if n.Raft.State() == raft.Leader {
					n.Raft.Transport.Probe(n.Raft.OtherVoters(), n.Raft.CurrentTerm()) // both get the last heartbeat
					synctest.Wait()
					continue
				}

				others = append(others, n.Address())
				sub := n.Subscribe(100, skiff.KindStateChanged)
				subs = append(subs, sub)
				go func() {
					for e := range sub.C {
						if e.(skiff.StateChanged).New == skiff.StateCandidate {
							stands <- n.Address()
						}
					}
				}()
			}

			c.Net.Partition(c.Addrs, others)
			first := <-stands
			synctest.Wait()
			for _, n := range c.Nodes {
				if n.Address() == first && n.State() == skiff.StateLeader {
					elected++
				}
			}

			for _, sub := range subs {
				sub.Close()
			}
			c.Net.Heal()
		}

		if elected < rounds/2 {
			t.Errorf("the first candidate was elected in %d of %d rounds, want at least %d", elected, rounds, rounds/2)
		}
		t.Logf("%d of %d", elected, rounds)
	})
}

// A partitioned node that returns does not depose the leader, even though its election timeout has
// expired. The other nodes refuse to vote for it.
func TestReturningNodeDoesNotDeposeLeader(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.EndHeartbeats()
		term := c.Nodes[0].Raft.CurrentTerm()
		for i := range 20 {
			c.Net.Partition(c.Addrs, c.Addrs[:2])
			time.Sleep(time.Second + time.Duration(i)*37*time.Millisecond)
			c.Net.Heal()
			time.Sleep(3 * time.Second)
			if now := c.Nodes[0].Raft.CurrentTerm(); c.Nodes[0].State() != skiff.StateLeader || now != term {
				t.Fatalf("round %d: node 0 is %s in term %d, want the leader in term %d",
					i, c.Nodes[0].State(), now, term)
			}
		}
	})
}

// A node without a cluster ID votes only for the other initial members. A node of another cluster
// that used the same addresses earlier might request its vote too.
func TestInitialMemberVotesForInitialMembersOnly(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithoutLeader(t, 3, nil)
		n := c.Nodes[2]
		granted := func(candidate string) bool {
			answers := make(chan raft.RPCResponse, 1)
			n.Raft.Transport.Receive(raft.RPC{RespChan: answers, Command: &raft.RequestPreVoteRequest{
				ProtocolVersion: raft.ProtocolVersionMax,
				ID:              []byte(candidate),
				Addr:            []byte(candidate),
				Term:            100,
				LastLogIndex:    100,
				LastLogTerm:     99,
			}})
			a := <-answers
			require.NoError(t, a.Error)
			return a.Response.(*raft.RequestPreVoteResponse).Granted
		}

		const stranger = "/ip4/10.0.0.9/tcp/9490"
		if founder := c.Addrs[0]; !granted(founder) || granted(stranger) {
			t.Errorf("without a cluster ID, the node grants its vote to %s: %t, and to %s: %t, want true and false",
				founder, granted(founder), stranger, granted(stranger))
		}

		c.Elect(0)
		require.NoError(t, n.ReadConsensus(c.Ctx))
		c.Net.Partition([]string{c.Addrs[0], c.Addrs[1], n.Address()}, []string{n.Address()})
		time.Sleep(n.Options.HeartbeatTimeout) // until the node has no leader
		if !granted(stranger) {
			t.Error("with a cluster ID, the node refuses its vote to a possible member")
		}
	})
}
