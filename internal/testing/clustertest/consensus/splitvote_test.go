package consensus_test

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// voteDelay stands for the syncs of a candidate's term and vote, which take no time on a fake clock.
// It outlasts a turn after a crash, 10 ms.
const voteDelay = 40 * time.Millisecond

// route is the direction from one address to another.
type route struct{ from, to string }

// slowVotes is the transport of one node. It delays each vote request by voteDelay, and on the route
// slowest by twice that, so that a later candidate can overtake it.
type slowVotes struct {
	skiff.Transport
	self    string
	slowest *atomic.Pointer[route]
}

func (t slowVotes) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := t.Transport.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return slowVoteConn{Conn: conn, route: route{from: t.self, to: to.String()}, slowest: t.slowest}, nil
}

type slowVoteConn struct {
	net.Conn
	route   route
	slowest *atomic.Pointer[route]
}

func (c slowVoteConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("LeadershipTransfer")) { // only vote requests have that field
		time.Sleep(voteDelay)
		if c.route == *c.slowest.Load() {
			time.Sleep(voteDelay)
		}
	}
	return c.Conn.Write(b)
}

// The leader of five crashes when only the second voter in turn has its last entry. That voter refuses
// the first candidate, which wins the pre-vote without it. It must not campaign as well.
func TestFiveVotersDoNotSplitTheVote(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLAN(t, 5)
		var slowest atomic.Pointer[route]
		slowest.Store(&route{})
		restart := func(i int) {
			self := c.Address(i)
			require.NoError(t, c.RestartWith(i, func(o *skiff.Options) {
				o.Transport = slowVotes{Transport: o.Transport, self: self, slowest: &slowest}
			}))
			time.Sleep(5 * time.Second) // a voter that has just restarted waits for the timeout
		}

		for _, i := range c.Members() {
			c.Stop(i)
			restart(i)
		}

		for crash := range 4 {
			c.findLeader()
			slowest.Store(&route{from: c.Address(c.followers[0]), to: c.Address(c.followers[3])})
			c.appendOnlyAt(c.followers[1])

			term := c.Node(c.leader).Term()
			took := c.timeKill(c.leader, c.DB(c.followers[3]))
			if elections := c.Node(c.WaitLeader()).Term() - term; elections != 1 || took > 300*time.Millisecond {
				t.Errorf("crash %d: got %d elections in %v, want one, within 300 ms", crash, elections, took)
			}

			restart(c.leader)
		}
	})
}

// appendOnlyAt replicates an entry to one follower. The links heal just after the next kill.
func (c *lan) appendOnlyAt(follower int) {
	for _, i := range c.followers {
		if i != follower {
			c.Cut(c.leader, i)
		}
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Millisecond)
	defer cancel()
	_ = c.DB(c.leader).WithContext(ctx).Put([]byte("k"), nil, nil) // has no quorum
	time.AfterFunc(time.Millisecond, c.heal)
}
