package membership_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func defaultTiming(o *skiff.Options) { o.Timing = skiff.Timing{} }

// useAddresses opens and closes the ports of c. Its nodes then listen before they bootstrap, as on a
// real network.
func useAddresses(t *testing.T, c *clustertest.Cluster) {
	for _, addr := range c.Addrs {
		l, err := c.Net.Host(addr).Listen(t.Context(), multiaddr.StringCast(addr))
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
}

// grow starts a cluster with the key "k", whose initial members are joined by voters and replicas.
func grow(t *testing.T, initial, voters, replicas int) *clustertest.Cluster {
	c := clustertest.New(t, initial, defaultTiming)
	for i := range voters + replicas {
		c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), i >= voters })
		c.WaitReady()
	}
	clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
	c.WantEverywhere("k", "v")
	return c
}

func wantDisagreement(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, skiff.ErrPeersDisagree) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want ErrPeersDisagree with %q", err, text)
	}
}

// All initial members lose their disks, and restart with their options. The later members keep
// them from bootstrapping a second cluster.
func TestWipedInitialMembersDoNotBootstrap(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                      string
		initial, voters, replicas int
	}{
		{name: "a leader calls", initial: 1, voters: 2},
		{name: "a candidate calls", initial: 1, voters: 1},
		{name: "a replica calls", initial: 1, replicas: 1},
		{name: "three of six", initial: 3, voters: 3},
	} {
		for _, down := range []time.Duration{0, 10 * time.Minute} {
			t.Run(test.name+" after "+down.String(), func(t *testing.T) {
				if down > 0 || test.initial > 1 {
					testmode.OnlyFull(t)
				}
				clustertest.Bubble(t, func(t *testing.T) {
					c := grow(t, test.initial, test.voters, test.replicas)
					for i := range test.initial {
						c.StopAbruptly(i)
						c.Wipe(i)
					}
					time.Sleep(down)

					for i := range test.initial {
						c.Start(i)
					}
					time.Sleep(20 * time.Second)
					for i := range test.initial {
						if id := c.Node(i).Stats().ClusterID; id != "" {
							t.Fatalf("node %d has bootstrapped the cluster %s", i, id)
						}
						wantDisagreement(t, c.WaitProblem(i), "lists it as a member of an existing cluster")
						if err := staleGet(t, c.Node(i)); !errors.Is(err, skiff.ErrNoLeader) {
							t.Errorf("a stale read at node %d: got %v, want ErrNoLeader", i, err)
						}
					}
				})
			})
		}
	}
}

// Both ways out of the refusal work.
func TestRefusedNodeFollowsTheAdvice(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	refuse := func(t *testing.T) *clustertest.Cluster {
		c := grow(t, 1, 2, 0)
		c.StopAbruptly(0)
		c.Wipe(0)
		c.Start(0)
		wantDisagreement(t, c.WaitProblem(0), "--join 10.0.0.")
		c.Stop(0)
		return c
	}

	t.Run("it joins", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := refuse(t)
			c.Joiners[0] = func(o *skiff.Options) { o.Join = c.AddrsOf(1) }
			c.Start(0)
			c.WantOneCluster()
			c.WantEverywhere("k", "v")
		})
	})
	t.Run("it is removed", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := refuse(t)
			c.Leave(1, 0)
			require.NoError(t, c.Start(0).WaitReady(clustertest.Context(t)))
			c.WantMembersOf(0, 1)
		})
	})
}

// The leader that has called a wiped first node loses its disk too, and asks that node to add it.
// The last member's first call arrives a second later.
func TestCallerLosesItsDiskToo(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := grow(t, 1, 2, 0)
		c.StopAbruptly(0)
		c.Wipe(0)
		c.Start(0)
		time.Sleep(10 * time.Second)

		leader := slices.Index(c.Addrs, c.Node(1).Leader())
		last := 3 - leader
		c.Isolate(last)
		c.StopAbruptly(leader)
		c.Wipe(leader)
		c.Start(leader)
		time.Sleep(time.Second)
		c.Net.Heal()

		time.Sleep(20 * time.Second)
		if id := c.Node(0).Stats().ClusterID; id != "" {
			t.Fatalf("node 0 has bootstrapped the cluster %s", id)
		}
	})
}

// rebootstrapInIsolation wipes node 0, and lets it bootstrap behind a partition.
func rebootstrapInIsolation(t *testing.T, c *clustertest.Cluster) {
	c.StopAbruptly(0)
	c.Wipe(0)
	c.Isolate(0)
	require.NoError(t, c.Start(0).WaitReady(clustertest.Context(t)))
}

// A wiped first node has missed its old cluster's Raft requests. It stops at the next one, and does
// not serve after a restart either.
func TestSecondClusterOfOneStops(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		name             string
		voters, replicas int
	}{
		{name: "a leader calls", voters: 2},
		{name: "a candidate calls", voters: 1},
		{name: "a replica calls", replicas: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				const text = "has bootstrapped a cluster of its own"
				c := grow(t, 1, test.voters, test.replicas)
				rebootstrapInIsolation(t, c)
				clustertest.MustPut(t, c.Node(0).DB(), "second", "v")

				c.Net.Heal()
				time.Sleep(5 * time.Second)
				wantDisagreement(t, c.Node(0).Err(), text)
				_ = c.Node(0).Stop(t.Context()) // it returns the same error
				c.Forget(0)

				c.Start(0)
				wantDisagreement(t, c.WaitProblem(0), text)
				if err := staleGet(t, c.Node(0)); !errors.Is(err, skiff.ErrNoLeader) {
					t.Errorf("a stale read: got %v, want ErrNoLeader", err)
				}

				// It has kept its data, and serves once the other cluster is gone.
				for i := 1; i < len(c.Nodes); i++ {
					c.StopAbruptly(i)
				}
				c.Stop(0)
				c.Start(0)
				c.WaitReady()
				clustertest.WantValue(t, c.Node(0).DB(), "second", "v")
			})
		})
	}
}

// Raft requests from another cluster do not stop a node whose own cluster has had a second member.
func TestClusterThatGrewIgnoresForeignRequests(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := grow(t, 1, 2, 0)
		rebootstrapInIsolation(t, c)
		c.Stop(1)
		c.Stop(2)
		c.Net.Heal()
		second := c.Add(clustertest.Standby)
		c.Join(0, second)
		c.Leave(0, second)
		c.WantRemoved(second)

		c.Start(1)
		c.Start(2)
		time.Sleep(2 * time.Minute)
		clustertest.MustPut(t, c.Node(0).DB(), "second", "v")
	})
}

// Strangers that name a node by mistake neither keep it from bootstrapping, nor stop it.
func TestStrangersDoNotStopAClusterOfOne(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, defaultTiming)
		useAddresses(t, c)
		c.Add(func(o *skiff.Options) { o.Peers = c.AddrsOf(0) })

		// Another cluster lists a name that now leads to node 0, like the old IP address of a pod.
		first := c.Add(func(*skiff.Options) {})
		gone := c.Add(func(o *skiff.Options) { o.Join = c.AddrsOf(first) })
		require.NoError(t, c.Node(gone).WaitReady(clustertest.Context(t)))
		c.StopAbruptly(gone)
		c.Stop(first)
		c.Joiners[first] = func(o *skiff.Options) { o.Peers = c.AddrsOf(0) }
		c.Start(first)
		c.Joiners[0] = func(o *skiff.Options) { o.Listen = c.AddrsOf(0, gone) }

		require.NoError(t, c.Start(0).WaitReady(clustertest.Context(t)))
		time.Sleep(2 * time.Minute)
		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
	})
}

func TestOnlyARemoteAddressListens(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		address     string
		least, most time.Duration
	}{
		{address: "/ip4/10.0.0.1/tcp/9490", least: 3 * time.Second, most: 3500 * time.Millisecond},
		{address: "/ip4/127.0.0.1/tcp/9490", most: 100 * time.Millisecond},
	} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.Prepare(t, 1, defaultTiming)
			c.Addrs[0] = test.address
			useAddresses(t, c)

			start := time.Now()
			require.NoError(t, c.Start(0).WaitReady(clustertest.Context(t)))
			if took := time.Since(start); took < test.least || took > test.most {
				t.Errorf("%s is ready after %v, want %v to %v", test.address, took, test.least, test.most)
			}
		})
	}
}

// failOnLog is a log destination that fails the test.
type failOnLog struct{ t *testing.T }

func (f failOnLog) Write(line []byte) (int, error) {
	f.t.Errorf("logged: %s", line)
	return len(line), nil
}

// Members that start seconds apart log no warning, in the first start and in the next.
func TestHealthyStartLogsNoWarning(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, size := range []int{1, 3, 5} {
		for _, apart := range []time.Duration{0, time.Second} {
			clustertest.Bubble(t, func(t *testing.T) {
				var level slog.LevelVar
				c := clustertest.PrepareTLS(t, clustertest.NewAuthority(t), size)
				c.Options.Timing = skiff.Timing{}
				c.Options.Logger = slog.New(slog.NewTextHandler(failOnLog{t}, &slog.HandlerOptions{Level: &level}))
				c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
				useAddresses(t, c)

				for range 2 {
					level.Set(slog.LevelWarn)
					for i := range size {
						c.Start(i)
						time.Sleep(apart)
					}
					c.WaitReady()
					time.Sleep(30 * time.Second)

					level.Set(slog.LevelError + 1) // a member that goes away may cause warnings
					for i := range size {
						c.Stop(i)
					}
				}
			})
		}
	}
}
