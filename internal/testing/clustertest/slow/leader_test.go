package slow_test

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// situation is a fault, followed by puts at the first leader.
type situation struct {
	name    string
	quick   bool
	members int     // 3 if zero
	rate    float64 // puts per second
	size    int     // of the values
	lasts   time.Duration
	fault   func(c *cluster)
}

func wantElectionsIn(t *testing.T, elections uint64, situations []situation) {
	t.Parallel()
	for _, s := range situations {
		t.Run(s.name, func(t *testing.T) {
			run(t, setup{members: max(s.members, 3), quick: s.quick}, func(c *cluster) {
				s.fault(c)
				if s.rate == 0 {
					time.Sleep(s.lasts)
				} else {
					load.Open(s.rate, s.lasts, time.Second, put(c.DB(c.leader), s.size))
				}
				c.wantElections(elections)
			})
		})
	}
}

func farLeader(c *cluster) { c.isolateBy(c.leader, far) }
func slowDisk(c *cluster)  { c.SlowDisk(c.leader, slowSync) }

func allLinks(l skifftest.Link) func(*cluster) { return func(c *cluster) { c.SetLinks(l) } }

func (c *cluster) oneSlowSync(i int, d time.Duration) {
	c.SlowDisk(i, d)
	require.NoError(c.t, put(c.DB(i), 1)(c.t.Context()))
	c.HealDisk(i)
}

// prefer sets a placement policy that prefers the members' regions, in this order.
func (c *cluster) prefer(members ...int) {
	p := skiff.Placement{Voters: 3}
	for _, i := range members {
		p.Prefer = append(p.Prefer, fmt.Sprint("r", i))
	}
	require.NoError(c.t, c.Client().Cluster().SetPlacement(c.t.Context(), p))
}

// followLeader keeps a fault on whichever member leads, until the test ends.
func (c *cluster) followLeader(inject, heal func(i int)) {
	c.running.Go(func() {
		at := c.leader
		for inject(at); c.t.Context().Err() == nil; time.Sleep(100 * ms) {
			if leader := c.Leader(); leader >= 0 && leader != at {
				heal(at)
				at = leader
				inject(at)
			}
		}
	})
}

func TestSlowLeaderHandsOverOnce(t *testing.T) {
	wantElectionsIn(t, 1, []situation{
		{name: "far and idle", quick: true, lasts: 10 * time.Second, fault: farLeader},
		{name: "far and busy", rate: 100, size: 8192, lasts: 10 * time.Second, fault: farLeader},
		{name: "far, one of five", members: 5, rate: 2, lasts: 10 * time.Second, fault: farLeader},
		{name: "slow disk, one of five is down", members: 5, rate: 2, lasts: 10 * time.Second, fault: func(c *cluster) {
			c.Kill(c.follower(1))
			slowDisk(c)
		}},
		{name: "slow disk, rare writes", rate: 0.1, lasts: 3 * time.Minute, fault: slowDisk},
		{name: "slow disk, heavy writes", rate: 100, size: 8192, lasts: 10 * time.Second, fault: slowDisk},
		{name: "slow disk under overload", rate: 450, size: 8192, lasts: 15 * time.Second, fault: func(c *cluster) {
			c.SetLinks(skifftest.Link{Delay: ms, Bandwidth: 1_250_000})
			slowDisk(c)
		}},
		{name: "slow disk after a time of slow links", rate: 2, lasts: 10 * time.Second, fault: func(c *cluster) {
			c.SetLinks(skifftest.Link{Delay: 10 * ms})
			c.oneSlowSync(c.leader, 150*ms)
			time.Sleep(3 * time.Minute)
			slowDisk(c)
		}},
		{name: "the slow disk follows the leader", rate: 1, lasts: 25 * time.Minute, fault: func(c *cluster) {
			c.followLeader(func(i int) { c.SlowDisk(i, slowSync) }, c.HealDisk)
		}},
		{name: "the slow links follow the leader", quick: true, lasts: 30 * time.Second, fault: func(c *cluster) {
			c.followLeader(func(i int) { c.isolateBy(i, far) }, func(i int) { c.isolateBy(i, near) })
		}},
	})
}

func TestLeaderStaysIfNoVoterIsMuchFaster(t *testing.T) {
	wantElectionsIn(t, 0, []situation{
		{name: "slow disk, idle", lasts: time.Minute, fault: slowDisk},
		{name: "slow disk, a follower is down", quick: true, rate: 2, lasts: 20 * time.Second, fault: func(c *cluster) {
			c.Kill(c.follower(1))
			slowDisk(c)
		}},
		{name: "one slow sync", quick: true, lasts: 20 * time.Second, fault: func(c *cluster) {
			c.oneSlowSync(c.leader, 900*ms)
		}},
		{name: "slow for 2 s in 10", rate: 10, lasts: 2 * time.Minute, fault: func(c *cluster) {
			c.running.Go(func() {
				for ; c.t.Context().Err() == nil; time.Sleep(8 * time.Second) {
					slowDisk(c)
					time.Sleep(2 * time.Second)
					c.HealDisk(c.leader)
				}
			})
		}},
		{name: "two slow disks", quick: true, rate: 2, lasts: 20 * time.Second, fault: func(c *cluster) {
			slowDisk(c)
			c.SlowDisk(c.follower(1), slowSync)
		}},
		{name: "all disks are slow", rate: 2, lasts: 5 * time.Minute, fault: func(c *cluster) {
			for _, i := range c.Members() {
				c.SlowDisk(i, slowSync)
			}
		}},
		{name: "all are far", rate: 2, lasts: 5 * time.Minute, fault: allLinks(far)},
		{name: "jitter", rate: 2, lasts: 5 * time.Minute, fault: allLinks(skifftest.Link{Delay: ms, Jitter: 80 * ms})},
		{name: "1% loss", rate: 2, lasts: 5 * time.Minute, fault: allLinks(skifftest.Link{Delay: ms, Drop: 0.01})},
		{name: "2% loss", rate: 2, lasts: 5 * time.Minute, fault: allLinks(skifftest.Link{Delay: ms, Drop: 0.02})},
	})
}

// A cluster with full disks serves reads for as long as nothing is written.
func TestSlowLeaderWritesNothingToFullDisks(t *testing.T) {
	t.Parallel()
	for n, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			run(t, setup{members: 3, quick: true}, func(c *cluster) {
				c.SetDiskFree(c.follower(n), 0)
				c.FillDisk(c.follower(n))
				farLeader(c)
				time.Sleep(20 * time.Second)
				require.NoError(c.t, get(c.DB(c.follower(n)))(c.t.Context()))
				c.wantElections(0)
			})
		})
	}
}

func TestSlowLeaderRespectsTheOperator(t *testing.T) {
	wantElectionsIn(t, 0, []situation{
		{name: "preferred region", quick: true, lasts: 20 * time.Second, fault: func(c *cluster) {
			c.prefer(c.leader, c.follower(1))
			farLeader(c)
		}},
		{name: "a voter is weakened", quick: true, lasts: 20 * time.Second, fault: func(c *cluster) {
			require.NoError(c.t, c.Node(c.follower(1)).Weaken(c.t.Context(), time.Hour))
			farLeader(c)
		}},
		{name: "a transfer names the leader", lasts: 25 * time.Minute, fault: func(c *cluster) {
			require.NoError(c.t, c.Client().Cluster().TransferLeadership(c.t.Context(), c.Address(c.leader)))
			farLeader(c)
		}},
	})
}

// A named leader stays while it is slow. After ten minutes in which it was fast but for single syncs,
// it hands over like any other.
func TestNamedLeader(t *testing.T) {
	t.Parallel()
	for _, s := range []struct {
		name        string
		fastMinutes int
		elections   uint64
	}{{"slow at once", 0, 1}, {"slow later", 11, 2}} {
		t.Run(s.name, func(t *testing.T) {
			run(t, setup{members: 3, quick: s.fastMinutes == 0}, func(c *cluster) {
				named := c.follower(1)
				require.NoError(c.t, c.Client().Cluster().TransferLeadership(c.t.Context(), c.Address(named)))
				for range s.fastMinutes {
					c.oneSlowSync(named, 50*ms)
					time.Sleep(time.Minute)
				}
				c.isolateBy(named, far)
				time.Sleep(20 * time.Second)
				c.wantElections(s.elections)
			})
		})
	}
}

// A member can go away while the voters measure. A graceful stop does not wait for the measurement.
func TestMemberStopsDuringMeasurement(t *testing.T) {
	t.Parallel()
	for n, role := range []string{"leader", "rival"} {
		for name, stop := range map[string]func(*skifftest.Cluster, int){
			"stops":     (*skifftest.Cluster).Stop,
			"is killed": (*skifftest.Cluster).Kill,
		} {
			t.Run(role+" "+name, func(t *testing.T) {
				run(t, setup{members: 3, quick: true}, func(c *cluster) {
					farLeader(c)
					for idle := c.Node(c.leader).Stats().LastIndex; c.Node(c.leader).Stats().LastIndex == idle; {
						time.Sleep(100 * ms) // until the measurement's first entry
					}

					begun := time.Now()
					stop(c.Cluster, c.follower(n))
					if took := time.Since(begun); took > 2*time.Second {
						c.t.Errorf("the stop took %v, want at most 2s", took)
					}

					if calls := load.Open(5, 10*time.Second, defaultTimeout, put(c.DB((c.leader+2)%3), 100)); len(calls.Failed()) > 0 {
						c.t.Error(calls)
					}
				})
			})
		}
	}
}

// The leaders of all groups leave a machine whose links have become slow.
func TestGroupsLeaveSlowMachine(t *testing.T) {
	testmode.OnlyDeep(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var names []string
		for i := range 30 {
			names = append(names, fmt.Sprint("g", i))
		}
		groups := skifftest.NewGroups(t, 3, names, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} }))
		machines := &cluster{Cluster: groups[0], t: t}
		machines.SetLinks(near)
		slow := machines.WaitLeader()
		machines.isolateBy(slow, far)
		time.Sleep(10 * time.Second)
		for i, group := range groups {
			if leader := group.Leader(); leader == slow || leader < 0 {
				t.Errorf("group %s: got leader %d, want another than %d", names[i], leader, slow)
			}
		}
	})
}

// The leader fills its own links, as each successor would.
func TestLoadCausesNoHandover(t *testing.T) {
	t.Parallel()
	const tenMbit, capacity = 1_250_000, 150 // bytes, and puts of 8 KiB, per second
	open := func(rate float64, size int) func(*skiff.DB) {
		return func(db *skiff.DB) { load.Open(rate, 15*time.Second, time.Second, put(db, size)) }
	}
	closed := func(callers int) func(*skiff.DB) {
		return func(db *skiff.DB) { load.Closed(callers, 15*time.Second, defaultTimeout, put(db, 8192)) }
	}
	for _, s := range []struct {
		name      string
		bandwidth int
		offer     func(*skiff.DB)
	}{
		{"overload", tenMbit, open(3*capacity, 8192)},
		{"slight overload", tenMbit, open(1.2*capacity, 8192)},
		{"almost full", tenMbit, open(0.9*capacity, 8192)},
		{"40 callers", tenMbit, closed(40)},
		{"200 callers", tenMbit, closed(200)},
		{"overload of 1.6 Mbit/s", 200_000, open(400, 1000)},
	} {
		for _, at := range []string{"leader", "follower", "client"} {
			t.Run(s.name+" at a "+at, func(t *testing.T) {
				run(t, setup{members: 3}, func(c *cluster) {
					dbs := map[string]*skiff.DB{
						"leader":   c.DB(c.leader),
						"follower": c.DB(c.follower(1)),
						"client":   c.dial(c.leader, skiff.DialOptions{}),
					}
					c.SetLinks(skifftest.Link{Delay: ms, Bandwidth: s.bandwidth})
					s.offer(dbs[at])
					c.wantElections(0)
				})
			})
		}
	}
}

func TestHandoverWarningGivesBothTimes(t *testing.T) {
	run(t, setup{members: 3, quick: true}, func(c *cluster) {
		events := c.Node(c.leader).Subscribe(100).C
		farLeader(c)
		want := regexp.MustCompile(`gave up the leadership: a commit takes 10\d.*ms with this leader, .* would take 2.*ms with `)
		for timeout := time.After(10 * time.Second); ; {
			select {
			case e := <-events:
				if w, ok := e.(skiff.Warning); ok && want.MatchString(w.Err.Error()) {
					return
				}
			case <-timeout:
				c.t.Fatalf("no warning matches %s", want)
			}
		}
	})
}

// A voter that has refused a transfer will not campaign, so the leader may still rely on its lease.
// A request without a reply may arrive at any time.
func TestLeaseReadsAfterFailedTransfer(t *testing.T) {
	t.Parallel()
	transferFails := func(c *cluster, to int) {
		if err := c.Node(c.leader).TransferLeadership(c.t.Context(), c.Address(to)); !errors.Is(err, skiff.ErrPeerRefused) {
			c.t.Fatalf("got %v, want ErrPeerRefused", err)
		}
	}
	refused := func(c *cluster) {
		require.NoError(c.t, c.Node(c.follower(1)).Weaken(c.t.Context(), time.Hour))
		transferFails(c, c.follower(1))
	}
	unanswered := func(c *cluster) {
		c.isolateBy(c.follower(2), skifftest.Link{Delay: time.Minute})
		transferFails(c, c.follower(2))
	}

	for _, s := range []struct {
		name      string
		transfers []func(*cluster)
		leased    bool
	}{
		{"refused", []func(*cluster){refused}, true},
		{"unanswered", []func(*cluster){unanswered}, false},
		{"unanswered, then refused", []func(*cluster){unanswered, refused}, false},
	} {
		t.Run(s.name, func(t *testing.T) {
			run(t, setup{members: 3, quick: true}, func(c *cluster) {
				leaseRead := get(c.DB(c.leader).WithConsistency(skiff.LeaseReads))
				require.NoError(c.t, leaseRead(c.t.Context())) // the first one acquires the lease

				for _, transfer := range s.transfers {
					transfer(c)
				}

				begun := time.Now()
				require.NoError(c.t, leaseRead(c.t.Context()))
				if took := time.Since(begun); took < 2*near.Delay != s.leased {
					c.t.Errorf("a lease read took %v; want the use of the lease: %v", took, s.leased)
				}
				c.wantElections(0)
			})
		})
	}
}
