package membership_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const joinerAddress = "/ip4/10.0.1.1/tcp/9490"

// startJoiner starts a node that joins through the given members, or else waits to be added.
func startJoiner(t *testing.T, transport skiff.Transport, join ...string) *skiff.Node {
	t.Helper()
	o := skiff.Options{
		InMemory:         true,
		AwaitJoin:        len(join) == 0,
		Join:             join,
		Transport:        transport,
		HeartbeatTimeout: 100 * time.Millisecond,
	}

	n, err := skiff.New(joinerAddress, o)
	require.NoError(t, err)
	require.NoError(t, n.Start(t.Context()))
	t.Cleanup(func() { _ = n.Stop(context.Background()) }) // it may have been removed
	return n
}

// outboundFirewall refuses outgoing connections until it is opened.
type outboundFirewall struct {
	skiff.Transport
	only string // the refused address; empty: all
	open atomic.Bool
}

func (f *outboundFirewall) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	if !f.open.Load() && (f.only == "" || f.only == to.String()) {
		return nil, syscall.ECONNREFUSED
	}
	return f.Transport.Dial(ctx, to)
}

func wantTimeoutWith(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a timeout with %q", err, text)
	}
}

func TestJoinOfNodeThatCannotConnectNamesTheCause(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		firewall := &outboundFirewall{Transport: c.Transport(joinerAddress)}
		joiner := startJoiner(t, firewall)
		leaderAddress := address.Short(c.Address(leader))

		err := c.Node(leader).Join(contextFor(t, 5*time.Second), joinerAddress)
		wantTimeoutWith(t, err, "connect to the leader at "+leaderAddress)

		err = c.Node((leader+1)%3).Join(contextFor(t, 5*time.Second), joinerAddress)
		wantTimeoutWith(t, err, "the leader, "+leaderAddress+", has not completed")
		if errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("the leader is healthy, but a follower reports %v", err)
		}

		if got := joiner.Stats().WaitingFor; !strings.HasPrefix(got, leaderAddress+" has tried to add this node") {
			t.Errorf("the new node reports %q, want that %s has tried to add it", got, leaderAddress)
		}

		// Join keeps waiting, because the firewall may still open.
		time.AfterFunc(5*time.Second, func() { firewall.open.Store(true) })
		require.NoError(t, c.Node(leader).Join(contextFor(t, time.Minute), joinerAddress))
	})
}

// After a follower's timeout, a client fails over until it reaches the leader, which names the cause.
func TestClientOfFollowerGetsTheCause(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		leader := c.WaitLeader()
		nonvoter := startJoiner(t, c.Transport(joinerAddress))
		require.NoError(t, c.Node(leader).Join(contextFor(t, time.Minute), joinerAddress, skiff.AsNonvoter))
		require.NoError(t, nonvoter.Stop(t.Context()))

		follower := []string{c.Address((leader + 1) % 3)}
		db, err := skiff.Dial(t.Context(), follower, skiff.DialOptions{Transport: c.Transport("operator")})
		require.NoError(t, err)
		defer db.Close()

		err = db.Cluster().Join(contextFor(t, time.Minute), joinerAddress)
		wantTimeoutWith(t, err, "has not caught up")
		if !errors.Is(err, skiff.ErrUnreachable) {
			t.Errorf("got %v, want ErrUnreachable", err)
		}
	})
}

// After ErrNoLeader, 'skiff leave' advises a recovery, which a slow but healthy cluster does not need.
func TestSlowLeaveThroughFollowerKnowsTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		follower, leaving := c.Address((leader+1)%3), c.Address((leader+2)%3)
		db, err := skiff.Dial(t.Context(), []string{follower}, skiff.DialOptions{Transport: c.Transport("operator"), Pin: true})
		require.NoError(t, err)
		defer db.Close()

		c.SlowDisk(leader, 300*time.Millisecond)
		err = db.Cluster().Leave(contextFor(t, 200*time.Millisecond), leaving)
		c.HealDisk(leader)

		wantTimeoutWith(t, err, "has not completed the request")
		if errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("got %v, want no ErrNoLeader", err)
		}
	})
}

func TestJoinThroughFollowerNamesUnreachableLeader(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		firewall := &outboundFirewall{Transport: c.Transport(joinerAddress), only: c.Address(leader)}

		joiner := startJoiner(t, firewall, c.Address((leader+1)%3))
		time.Sleep(10 * time.Second)

		cause := "this node cannot connect to its leader, " + address.Short(c.Address(leader))
		if got := joiner.Stats().WaitingFor; !strings.Contains(got, cause) {
			t.Errorf("the new node reports %q, want %q", got, cause)
		}

		firewall.open.Store(true)
		require.NoError(t, joiner.WaitReady(contextFor(t, time.Minute)))
	})
}

// The cause stays in the error, whether the deadline falls into a pause or into a request.
func TestJoinNamesTheCauseAtAnyDeadline(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.SetLinks(skifftest.Link{Delay: 20 * time.Millisecond})
		startJoiner(t, &outboundFirewall{Transport: c.Transport(joinerAddress)})

		for timeout := 2 * time.Second; timeout < 3*time.Second; timeout += 30 * time.Millisecond {
			err := c.Node(0).Join(contextFor(t, timeout), joinerAddress)
			wantTimeoutWith(t, err, "firewall")
		}
	})
}

// A round of the catch-up must take less than ElectionTimeout, which is 2.5 round trips here.
func TestJoinOfDistantNode(t *testing.T) {
	t.Parallel()
	const roundTrip = 200 * time.Millisecond
	clustertest.Bubble(t, func(t *testing.T) {
		authority := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, authority, 1)
		c.ChangeNode = func(i int, o *skiff.Options) { o.TLS = authority.MemberTLS(c.Addrs[i]) }
		c.Options.HeartbeatTimeout = roundTrip * 5 / 2
		c.StartAll()
		c.Net.SetLinks(memnet.Link{Delay: roundTrip / 2})
		joiner := c.Addrs[c.Add(clustertest.Standby)]

		err := c.Node(0).Join(contextFor(t, 8*roundTrip), joiner)
		if !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "firewall") {
			t.Errorf("with a short deadline: got %v, want a timeout that does not blame the network", err)
		}

		require.NoError(t, c.Node(0).Join(contextFor(t, time.Minute), joiner))
	})
}

// Leave aborts a Join at any moment. The node then either stops, or can still be added. Its admission
// takes about ten round trips of 2 ms.
func TestLeaveDuringJoin(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for delay := 9 * time.Millisecond; delay < 22*time.Millisecond; delay += 2 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				c.SetLinks(skifftest.Link{Delay: time.Millisecond})
				leader := c.Node(c.WaitLeader())
				joiner := startJoiner(t, c.Transport(joinerAddress))

				joined := make(chan error, 1)
				go func() { joined <- leader.Join(contextFor(t, time.Minute), joinerAddress) }()
				time.Sleep(delay)
				if reason := joiner.Stats().WaitingFor; strings.Contains(reason, "firewall") {
					t.Errorf("on a healthy network, the new node reports %q", reason)
				}

				require.NoError(t, leader.Leave(contextFor(t, time.Minute), joinerAddress))
				if err := <-joined; !errors.Is(err, skiff.ErrNotMember) {
					t.Errorf("Join: got %v, want ErrNotMember", err)
				}

				time.Sleep(5 * time.Second) // a node that knows of its removal has stopped by then
				if joiner.State() != skiff.StateRemoved {
					require.NoError(t, leader.Join(contextFor(t, time.Minute), joinerAddress))
				}
			})
		})
	}
}
