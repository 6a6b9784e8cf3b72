package membership_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node that restarts without its data becomes a full member again by itself. The cluster then
// tolerates the loss of another node.
func TestLostDisk(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL, ""} {
			name := role + " " + string(store)
			if store == "" {
				name = role + " in memory" // each restart loses the data
			}
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					c := clustertest.New(t, 3, func(o *skiff.Options) {
						o.InMemory = store == ""
						o.LogStore = store
					})
					id := c.WantOneCluster()
					value := c.Put(0, "k")

					lost := c.WaitLeader()
					if role == "follower" {
						lost = c.Follower()
					}

					c.StopAbruptly(lost)
					c.Wipe(lost)
					other := (lost + 1) % 3
					second := c.Put(other, "second")

					c.Start(lost)
					if got := c.WantOneCluster(); got != id {
						t.Errorf("the cluster was %s and is %s", id, got)
					}
					c.WantEverywhere("k", value)
					c.WantSameState()

					c.StopAbruptly(other)
					third := c.Put(lost, "third")
					c.WantEverywhere("second", second)

					if store != "" {
						c.StopAbruptly(lost) // the node keeps its data this time
						c.Start(lost)
						c.WantEverywhere("third", third)
					}
				})
			})
		}
	}
}

// Two of three nodes have acknowledged an entry. One of them loses its disk, and the other is
// temporarily down. The third node never had the entry, and must not be elected with the wiped
// node's vote.
func TestLostDiskLosesNothing(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		forgetful, behind := (leader+1)%3, (leader+2)%3
		c.Put(leader, "k")
		c.StopAbruptly(behind)
		value := c.Put(leader, "k")

		c.StopAbruptly(forgetful)
		c.Wipe(forgetful)
		c.StopAbruptly(leader)
		c.Start(behind)
		c.Start(forgetful)
		c.WantNoLeader()

		c.Start(leader)
		c.WaitReady()
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// A wiped node may be killed again before it has caught up. It then has a Raft log, but still must
// not vote.
func TestLostDiskAndKilledAgain(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		forgetful, behind := (leader+1)%3, (leader+2)%3
		c.StopAbruptly(behind)
		value := c.Put(leader, "k")
		c.StopAbruptly(forgetful)
		c.Wipe(forgetful)

		c.Start(behind) // gives the leader a majority
		c.WaitReady()
		// The node is killed after it was admitted, and before it has received the entries.
		for range 5 {
			c.Start(forgetful)
			c.StopAbruptly(forgetful)
		}
		c.Start(forgetful)
		c.StopAbruptly(leader)
		c.Start(leader)
		c.WaitReady()
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// The leader emits Readmitted, but only after a loss of data.
func TestReadmittedEvent(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		lost := c.Follower()
		events := c.Node(c.WaitLeader()).Subscribe(10, skiff.KindReadmitted, skiff.KindJoined, skiff.KindLeft)
		c.StopAbruptly(lost)
		c.Start(lost) // a normal restart emits nothing
		c.WaitReady()
		c.StopAbruptly(lost)
		c.Wipe(lost)
		c.Start(lost)
		c.WaitReady()
		if e := clustertest.NextOf[skiff.Readmitted](t, events); e.Peer != c.Addrs[lost] || !e.HadData {
			t.Errorf("unexpected event %+v", e)
		}
		select {
		case e := <-events.C:
			t.Errorf("unexpected event %#v", e)
		default:
		}
	})
}

// An initial member that has missed the first election is not mistaken for a member that has lost
// its data.
func TestLateInitialMemberHadNoData(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		subscribe := func(n *skiff.Node) *skiff.Subscription { return n.Subscribe(10, skiff.KindReadmitted) }
		c.BootstrapWithout(2)
		events := []*skiff.Subscription{subscribe(c.Node(0)), subscribe(c.Node(1))}
		c.Put(0, "k")
		c.Nodes[2] = c.NewNode(2)
		events = append(events, subscribe(c.Nodes[2]))
		require.NoError(t, c.Nodes[2].Start(clustertest.Context(t)))
		for i, s := range events {
			if e := clustertest.NextOf[skiff.Readmitted](t, s); e.Peer != c.Addrs[2] || e.HadData {
				t.Errorf("node %d: got %+v, want the readmission of %s without data", i, e, c.Addrs[2])
			}
		}
	})
}

// A node that was down while a peer lost its disk knows only that peer's old incarnation. It must
// still follow and vote for the new incarnation. Otherwise it would never receive the entry that
// admits it.
func TestReturningMemberFollowsReadmittedLeader(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 5, func(o *skiff.Options) {
			o.HeartbeatTimeout = 2 * time.Second // a transfer may take that long on a busy machine
		})
		lost := c.WaitLeader()
		forget := func() {
			c.StopAbruptly(lost)
			c.Wipe(lost)
			c.Start(lost)
			c.WaitReady()
			c.WantEverywhere("k", c.Put(lost, "k"))
		}

		forget() // every node receives this admission
		away := (lost + 1) % 5
		c.StopAbruptly(away)
		forget()
		require.NoError(t, c.Node(lost).TransferLeadership(clustertest.Context(t), c.Addrs[lost]))

		c.Start(away)
		c.WaitReady()

		for i := range c.Nodes { // make the returned node's vote necessary
			if i != away && i != lost && len(c.Running()) > 3 {
				c.StopAbruptly(i)
			}
		}
		c.WantEverywhere("k", c.Put(lost, "k"))
		c.WantSameState()
	})
}

// A member that restarts with AwaitJoin after losing its disk finds its cluster, because the other
// members contact it.
func TestLostDiskOnStandby(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		i := c.Add(clustertest.Standby)
		c.Join(0, i)
		value := c.Put(i, "k")
		for range 2 {
			c.StopAbruptly(i)
			c.Wipe(i)
			c.Start(i)
			c.WaitReady()
			c.WantEverywhere("k", value)
			c.WantMembers([]int{0, 1, i}, nil)
		}
		c.Join(0, i) // the node is already a member
		c.StopAbruptly(0)
		c.WantEverywhere("k", c.Put(i, "k")) // the new node's vote is needed
	})
}

// redirectTransport redirects connections to another address, like a DNS name that changes.
type redirectTransport struct {
	skiff.Transport
	from, to string
	on       *atomic.Bool
}

func (s redirectTransport) Dial(ctx context.Context, a multiaddr.Multiaddr) (net.Conn, error) {
	if s.on.Load() && a.String() == s.from {
		a = multiaddr.StringCast(s.to)
	}
	return s.Transport.Dial(ctx, a)
}

// twins is a three-node cluster in which two processes claim node 0's address. The second process
// has an empty directory, and listens at the address to which connections can be redirected.
type twins struct {
	*clustertest.Cluster
	on   atomic.Bool
	host string // the second process's address
}

func newTwins(t *testing.T) *twins {
	const elsewhere = "/ip4/10.0.9.9/tcp/9490"
	w := &twins{host: elsewhere, Cluster: clustertest.Prepare(t, 3, func(o *skiff.Options) {
		o.HeartbeatTimeout = 2 * time.Second // prevents elections on a busy machine
	})}
	w.ChangeNode = func(_ int, o *skiff.Options) {
		o.Transport = redirectTransport{o.Transport, w.Addrs[0], elsewhere, &w.on}
	}
	for i := range 3 {
		w.Start(i)
	}
	w.WantOneCluster() // before that, the second process could also take part in the bootstrap
	return w
}

// second starts the second process.
func (w *twins) second() *skiff.Node {
	o := w.Options
	o.Dir, o.Listen, o.Transport = w.T.TempDir(), []string{w.host}, w.Net.Host(w.host)
	o.Peers = []string{w.Addrs[1], w.Addrs[2]}
	n, err := skiff.New(w.Addrs[0], o)
	if err == nil {
		err = n.Start(clustertest.Context(w.T))
	}
	require.NoError(w.T, err)
	w.T.Cleanup(func() {
		if err := n.Stop(clustertest.Context(w.T)); err != nil {
			w.T.Error(err)
		}
	})
	return n
}

// If two processes claim one address, the second process is refused and the first keeps running.
func TestSecondProcessAtAddressIsRefused(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		w := newTwins(t)
		second := w.second()
		if err := second.WaitReady(clustertest.Context(t)); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("WaitReady: got %v, want ErrPeerRefused", err)
		}
		w.WantEverywhere("k", w.Put(0, "k"))
		if err := w.Node(0).Err(); err != nil {
			t.Errorf("the first process has stopped: %v", err)
		}
	})
}

// If the first process is unreachable, the second process is admitted instead. From then on the
// first process is fenced: its acknowledgements no longer count for the member. It learns the
// reason regardless of which node leads.
func TestFirstProcessAtAddressIsReplaced(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	t.Run("another one leads", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) { testReplacement(t, false) })
	})
	t.Run("the second leads", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) { testReplacement(t, true) })
	})
}

func testReplacement(t *testing.T, leads bool) {
	w := newTwins(t)
	value := w.Put(0, "k")
	others := []string{w.Addrs[1], w.Addrs[2]}

	w.Net.Partition(append(w.Addrs, w.host), w.Addrs[:1], append(others, w.host))
	w.on.Store(true)
	second := w.second()
	require.NoError(t, second.WaitReady(clustertest.Context(t)))
	if got, err := second.DB().Get([]byte("k"), nil); err != nil || string(got) != value {
		t.Errorf("the second has %q, %v, want %q", got, err, value)
	}
	if leads {
		require.NoError(t, w.Node(1).TransferLeadership(clustertest.Context(t), second.Address()))
	}
	term := second.Term()

	events := w.Node(0).Subscribe(10, skiff.KindRemoved)
	w.Net.Heal()
	clustertest.NextOf[skiff.Removed](t, events)
	<-w.Node(0).Done()
	if err := w.Node(0).Err(); !errors.Is(err, skiff.ErrNodeReplaced) {
		t.Errorf("the first process stopped with %v, want ErrNodeReplaced", err)
	}

	w.Stop(0)
	if err := w.NewNode(0).Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrNodeRemoved) {
		t.Errorf("a restart of the first process: got %v, want ErrNodeRemoved", err)
	}
	if now := second.Term(); now != term {
		t.Errorf("the first process caused an election: the term went from %d to %d", term, now)
	}

	w.StopAbruptly(1) // makes the second process's vote necessary
	if err := second.DB().Put([]byte("k"), []byte("last"), nil); err != nil {
		t.Error(err)
	}
}

// Another data directory takes the address of a removed member, under the same leader. The leader
// must not credit it with the entries that the removed member had acknowledged. The node would
// conclude that it was rolled back.
func TestReusedAddressInheritsNoProgress(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, successor := range []string{"wiped node", "moved member"} {
		t.Run(successor, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				leader, behind := c.WaitLeader(), c.Follower()
				removed := c.Add(clustertest.Standby)
				c.Join(leader, removed, skiff.AsNonvoter)
				c.StopAbruptly(behind)
				c.Fill(leader, 8<<20)
				c.WantSameState()
				c.Leave(leader, removed)
				c.WantRemoved(removed)
				c.Stop(removed)
				c.Wipe(removed)
				time.Sleep(time.Minute) // the leader deletes its record of the removed member

				address := c.Addrs[removed]
				c.Net.SetLink(c.Addrs[leader], address, memnet.Link{Bandwidth: 1 << 20})
				next := removed
				if successor == "moved member" {
					old := c.Addrs[behind]
					next, c.Addrs[behind] = behind, address
					c.Joiners[next] = func(o *skiff.Options) { o.MovedFrom = old }
				} else {
					c.Joiners[next] = func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(leader), true }
				}
				node := c.Start(next)
				if recorded, last := awaitRecordedIndex(t, c, leader, address), node.Stats().LastIndex; recorded > last {
					t.Errorf("the leader has recorded entry %d for a node whose log ends at %d", recorded, last)
				}
				c.WaitReady()
				c.WantSameState()
			})
		})
	}
}

// awaitRecordedIndex waits until a node's handshake reports a log index for the peer at address,
// and returns that index.
func awaitRecordedIndex(t *testing.T, c *clustertest.Cluster, node int, address string) (index uint64) {
	t.Helper()
	clustertest.Until(t, "an index is recorded for "+address, func() bool {
		conn, reply := clustertest.Handshake(t, c.Net.Host("observer"), wire.Preface{Kind: wire.KindRPC, From: address, To: c.Addrs[node]})
		require.NoError(t, conn.Close())
		index = reply.Greeting.Recalled.Index
		return index > 0
	})
	return index
}
