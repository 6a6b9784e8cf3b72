package consensus_test

import (
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const lanRoundTrip = 200 * time.Microsecond

// lan is a cluster on a fast network, with the default HeartbeatTimeout of 500 ms. Its ElectionTimeout
// is long, so that a failed election shows in the time of a failover.
type lan struct {
	*skifftest.Cluster
	t         *testing.T
	net       *memnet.Network
	leader    int
	followers []int // those that run, in the order of their turns
}

func newLAN(t *testing.T, voters int, options ...skifftest.Option) *lan {
	timing := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{ElectionTimeout: 3 * time.Second} })
	c := &lan{Cluster: skifftest.New(t, voters, append(options, timing)...), t: t}
	c.net = c.Transport("").(*memnet.Host).Network()
	c.heal()
	time.Sleep(2 * time.Second)
	c.findLeader()
	return c
}

func (c *lan) heal() {
	c.Heal()
	c.SetLinks(skifftest.Link{Delay: lanRoundTrip / 2})
}

func (c *lan) findLeader() {
	c.leader = c.WaitLeader()
	c.followers = slices.DeleteFunc(c.Members(), func(i int) bool { return i == c.leader || c.DB(i) == nil })
}

// timeKill kills a node, and returns how long a put through db then takes.
func (c *lan) timeKill(victim int, db *skiff.DB) (took time.Duration) {
	var put sync.WaitGroup
	killed := time.Now()
	put.Go(func() { // concurrently, because Kill waits for the node's goroutines
		if err := putKey(db, []byte("k")); err != nil {
			c.t.Errorf("put after the kill: %v", err)
		}
		took = time.Since(killed)
	})
	c.Kill(victim)
	put.Wait()
	return took
}

// eachFollower calls f with the addresses of each follower and the leader.
func (c *lan) eachFollower(f func(follower, leader string)) {
	for _, i := range c.followers {
		f(c.Address(i), c.Address(c.leader))
	}
}

// eachLink calls f for both directions between all members.
func (c *lan) eachLink(f func(from, to string)) {
	for _, from := range c.Members() {
		for _, to := range c.Members() {
			f(c.Address(from), c.Address(to))
		}
	}
}

func (c *lan) leaseRead() {
	_, err := c.DB(c.leader).WithConsistency(skiff.LeaseReads).Has([]byte("k"), nil)
	require.NoError(c.t, err)
}

// readBusily makes the leader open its probe connections.
func (c *lan) readBusily() {
	for range 300 {
		require.NoError(c.t, c.Node(c.leader).ReadConsensus(c.t.Context()))
	}
}

// Followers do not wait for a leader whose port is closed, unless it may hold a lease. If they cannot
// elect another at once, they do so in their usual turns, and not after ElectionTimeout.
func TestCrashedLeaderIsReplacedAtOnce(t *testing.T) {
	t.Parallel()
	const atOnce, lease, onTime = 50 * time.Millisecond, 400 * time.Millisecond, 620 * time.Millisecond
	restart := func(turn int) func(*lan) {
		return func(c *lan) {
			c.Kill(c.followers[turn])
			c.Restart(c.followers[turn])
			c.WaitReady()
		}
	}

	for name, test := range map[string]struct {
		voters      int
		options     []skifftest.Option
		before      func(*lan)
		least, most time.Duration
	}{
		"idle":                                 {voters: 3, most: atOnce},
		"with TLS":                             {voters: 3, most: atOnce, options: []skifftest.Option{skifftest.WithTLS()}},
		"after linearizable reads":             {voters: 3, most: atOnce, before: (*lan).readBusily},
		"after a lease read":                   {voters: 3, least: lease, most: onTime, before: (*lan).leaseRead},
		"after a restart of the first in turn": {voters: 3, most: onTime, before: restart(0)},
		"after a restart of the last in turn":  {voters: 3, most: onTime, before: restart(1)},
		"after the previous leader's crash": {voters: 5, most: atOnce, before: func(c *lan) {
			c.timeKill(c.leader, c.DB(c.followers[0]))
			time.Sleep(atOnce)
			c.findLeader()
		}},
		"while the first in turn is weakened": {voters: 3, most: atOnce, before: func(c *lan) {
			require.NoError(c.t, c.Client().Cluster().Weaken(c.t.Context(), c.Address(c.followers[0]), time.Minute))
		}},
		"while a follower stores a committed entry": {voters: 3, most: 2 * atOnce, before: func(c *lan) {
			c.SlowDisk(c.followers[1], 5*time.Millisecond)
			clustertest.MustPut(c.t, c.DB(c.leader), "k", "v")
			time.Sleep(time.Millisecond)
		}},
	} {

		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newLAN(t, test.voters, test.options...)
				if test.before != nil {
					test.before(c)
				}

				if took := c.timeKill(c.leader, c.DB(c.followers[0])); took < test.least || took > test.most {
					t.Errorf("the failover took %v, want %v to %v", took, test.least, test.most)
				}
			})
		})
	}
}

func TestAllGroupsReplaceACrashedLeaderAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		groups := skifftest.NewGroups(t, 3, []string{"a", "b", "c"}, productionTiming)
		groups[0].SetLinks(skifftest.Link{Delay: lanRoundTrip / 2})
		for _, g := range groups {
			g.Transfer(0)
		}
		time.Sleep(2 * time.Second)

		var puts sync.WaitGroup
		killed := time.Now()
		for i, g := range groups {
			puts.Go(func() {
				err := putKey(g.DB(1), []byte("k"))
				if took := time.Since(killed); err != nil || took > 50*time.Millisecond {
					t.Errorf("group %d: a put returned %v after %v, want nil within 50ms", i, err, took)
				}
			})
		}

		groups[0].Kill(0)
		puts.Wait()
	})
}

// While a majority can hear the leader, or the signs of a crash are incomplete, no member even
// becomes a candidate.
func TestDisturbancesAreNoCrash(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const ms = time.Millisecond
	resetAndFailDials := func(err error) func(*lan) {
		return func(c *lan) {
			c.eachFollower(func(follower, leader string) { c.net.FailDials(follower, leader, err) })
			c.eachLink(c.net.Reset)
		}
	}
	rejectInTurn := func(c *lan) {
		c.eachFollower(func(follower, leader string) {
			c.net.Reject(follower, leader)
			time.Sleep(20 * ms)
			c.heal()
			time.Sleep(10 * ms)
		})
	}
	rejectAll := func(c *lan) { c.eachLink(c.net.Reject) }

	for name, test := range map[string]struct {
		lasts time.Duration
		begin func(*lan)
	}{
		"all connections are reset":      {lasts: time.Second, begin: func(c *lan) { c.eachLink(c.net.Reset) }},
		"a DNS outage":                   {lasts: time.Second, begin: resetAndFailDials(&net.DNSError{IsNotFound: true})},
		"no file descriptors":            {lasts: time.Second, begin: resetAndFailDials(syscall.EMFILE)},
		"dials time out":                 {lasts: time.Second, begin: resetAndFailDials(syscall.ETIMEDOUT)},
		"a bad certificate":              {lasts: time.Second, begin: resetAndFailDials(x509.UnknownAuthorityError{})},
		"the proxy of all restarts":      {lasts: 100 * ms, begin: rejectAll},
		"the proxy of all restarts fast": {lasts: 5 * ms, begin: rejectAll},
		"the leader's inbound proxy restarts": {lasts: 200 * ms, begin: func(c *lan) {
			c.eachFollower(func(follower, leader string) { c.net.FailDials(follower, leader, syscall.ECONNREFUSED) })
			c.eachFollower(c.net.Reset)
		}},
		"one follower is rejected": {lasts: 100 * ms, begin: func(c *lan) {
			c.net.Reject(c.Address(c.followers[0]), c.Address(c.leader))
		}},
		"the followers are rejected in turn": {begin: rejectInTurn},
		"the followers are rejected in reverse": {begin: func(c *lan) {
			slices.Reverse(c.followers)
			rejectInTurn(c)
		}},
		"the leader is too busy to accept": {begin: func(c *lan) {
			c.net.Freeze(c.Address(c.leader))
			c.eachLink(c.net.Reset)
			time.Sleep(100 * ms)
			c.net.Thaw(c.Address(c.leader))
		}},
		"the leader refuses dials, and closes idle connections": {lasts: 10 * time.Second, begin: func(c *lan) {
			c.eachFollower(func(follower, leader string) { c.net.FailDials(follower, leader, syscall.ECONNREFUSED) })
			c.readBusily()
		}},
	} {

		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newLAN(t, 3)
				changes := map[int]*skiff.Subscription{}
				for _, i := range c.Members() {
					changes[i] = c.Node(i).Subscribe(10, skiff.KindStateChanged)
					defer changes[i].Close()
				}

				clustertest.MustPut(t, c.DB(c.leader), "k", "v") // restarts the followers' timeouts
				test.begin(c)
				time.Sleep(test.lasts)
				c.heal()
				time.Sleep(time.Second)

				for i, s := range changes {
					if len(s.C) > 0 {
						t.Errorf("node %d changed its state: %+v, want no change", i, <-s.C)
					}
				}
			})
		})
	}
}

// A leader that hears nothing closes its connections after RPCTimeout. That must not shorten a long
// HeartbeatTimeout.
func TestDeafLeaderIsNotTakenForGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.Timing = skiff.Timing{HeartbeatTimeout: 10 * time.Second}
		}))
		time.Sleep(20 * time.Second)
		leader := c.WaitLeader()
		follower := c.Node((leader + 1) % 3)
		term := follower.Term()
		c.Cut((leader+1)%3, leader)
		c.Cut((leader+2)%3, leader)
		time.Sleep(7 * time.Second)
		if now := follower.Term(); now != term {
			t.Errorf("the term rose from %d to %d, want no election", term, now)
		}
	})
}

// A client tries the next node at once. With a RetryCount it waits, so that its few retries outlast an
// outage.
func TestClientSkipsItsFirstBackoff(t *testing.T) {
	t.Parallel()
	const retryWait = time.Second
	for retryCount, wantBackoff := range map[int]bool{0: false, 3: true} {
		synctest.Test(t, func(t *testing.T) {
			c := newLAN(t, 3)
			victim := c.followers[0]
			db, err := skiff.Dial(t.Context(), []string{c.Address(victim)}, skiff.DialOptions{
				Transport:  c.Transport("client"),
				RetryWait:  retryWait,
				RetryCount: retryCount,
			})
			require.NoError(t, err)
			defer db.Close()
			took := c.timeKill(victim, db)
			if backedOff := took >= retryWait/2; backedOff != wantBackoff {
				t.Errorf("RetryCount %d: the put took %v; want a backoff: %v", retryCount, took, wantBackoff)
			}
		})
	}
}
