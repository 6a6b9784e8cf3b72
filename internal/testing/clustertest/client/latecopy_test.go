package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// adminScene is a cluster of four with access control, and an admin's client.
type adminScene struct {
	*skifftest.Cluster
	t       *testing.T
	ctx     context.Context
	db      *skiff.DB // the client
	leader  int
	serving int // the node to which the client sends its next call
	other   int // a follower that the client does not use first
}

var salaries = skiff.Rights{Read: clustertest.Prefixes("salary/")}

// eachAdminScene runs a test with a client of the leader, and with a client of a follower.
func eachAdminScene(t *testing.T, test func(s adminScene)) {
	t.Helper()
	for distance, name := range []string{"at the leader", "at a follower"} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				s := adminScene{Cluster: skifftest.New(t, 4, skifftest.WithTLS()), t: t, ctx: clustertest.Context(t)}
				s.SetLinks(skifftest.Link{Delay: time.Millisecond})
				require.NoError(t, s.DB(0).Cluster().Grant(s.ctx, "app", skiff.Rights{Read: clustertest.Prefixes("public/")}))
				require.NoError(t, s.DB(0).Cluster().Grant(s.ctx, "client", skiff.Rights{Administer: true}))
				s.leader = s.WaitLeader()
				s.serving = (s.leader + distance) % 4
				s.other = (s.leader + 3) % 4
				s.dial()
				test(s)
			})
		})
	}
}

func (s *adminScene) dial() {
	var err error
	s.db, err = skiff.Dial(s.ctx, []string{s.Address(s.serving), s.Address((s.leader + 2) % 4)}, skiff.DialOptions{
		Transport: s.Transport("client"),
		TLS:       s.TLS("client"),
		Pin:       true,
	})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { s.db.Close() })

	_, err = s.db.Leases().Status(s.ctx, 1) // fetches the feature level, so that a lock's first request is its grant
	if !errors.Is(err, skiff.ErrLeaseEnded) {
		s.t.Fatalf("an unknown lease: got %v, want ErrLeaseEnded", err)
	}

	// It opens the session, so that the first request of a Grant is the change.
	require.NoError(s.t, s.db.Cluster().Revoke(s.ctx, "app", salaries))

	stats, err := s.db.NodeStats(s.ctx)
	if stats.Address != s.Address(s.serving) {
		s.t.Fatalf("the client uses %q, %v, want node %d", stats.Address, err, s.serving)
	}
}

// state describes all that the calls in these tests change.
func (s adminScene) state() string {
	db := s.DB(s.leader)
	roles, err := db.Cluster().Roles(s.ctx)
	require.NoError(s.t, err)
	peers, err := db.Cluster().Peers(s.ctx)
	require.NoError(s.t, err)
	leases := 0
	for _, err := range db.Leases().All(s.ctx) {
		require.NoError(s.t, err)
		leases++
	}
	keepsPrevious := false
	for _, err := range db.Watch(s.ctx, util.BytesPrefix([]byte("k")), skiff.WithPrevious()) {
		keepsPrevious = err == nil
		break
	}
	weakened := slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Role == skiff.StateWeakened })
	return fmt.Sprintf("role %s reads %q with %d tokens; %d members, leader %d, weakened %t; %d leases; previous values %t",
		roles[0].Name, roles[0].Read, roles[0].Tokens, len(peers), s.Leader(), weakened, leases, keepsPrevious)
}

func (s adminScene) grant() error        { return s.db.Cluster().Grant(s.ctx, "app", salaries) }
func (s adminScene) revoke() error       { return s.db.Cluster().Revoke(s.ctx, "app", salaries) }
func (s adminScene) removeRole() error   { return s.db.Cluster().RemoveRole(s.ctx, "app") }
func (s adminScene) revokeTokens() error { return s.db.Cluster().RevokeTokens(s.ctx, "app") }
func (s adminScene) keepPrevious() error { return s.db.Cluster().KeepPrevious(s.ctx, []byte("k")) }
func (s adminScene) keepNothing() error  { return s.db.Cluster().KeepPrevious(s.ctx) }
func (s adminScene) join() error         { return s.db.Cluster().Join(s.ctx, s.Address(s.other)) }
func (s adminScene) leave() error        { return s.db.Cluster().Leave(s.ctx, s.Address(s.other)) }
func (s adminScene) weaken() error {
	return s.db.Cluster().Weaken(s.ctx, s.Address(s.other), time.Hour)
}
func (s adminScene) cancelWeaken() error { return s.db.Cluster().Weaken(s.ctx, s.Address(s.other), 0) }

func (s adminScene) transfer() error {
	return s.db.Cluster().TransferLeadership(s.ctx, s.Address(s.other))
}

func (s adminScene) transferBack() error {
	return s.db.Cluster().TransferLeadership(s.ctx, s.Address(s.leader))
}

func (s adminScene) newToken() error {
	_, err := s.db.Cluster().NewToken(s.ctx, "app")
	return err
}

func (s adminScene) replaceDisk() error {
	s.Kill(s.other)
	s.Wipe(s.other)
	return s.RestartWith(s.other, func(o *skiff.Options) {
		o.Peers = nil
		o.Join = nil
		o.AwaitJoin = true
	})
}

func (s adminScene) takeAndClose() error {
	jobLock, err := lock.Take(s.ctx, s.db, "job", lock.Options{TTL: time.Hour})
	if err != nil {
		return err
	}
	return jobLock.Close(s.ctx)
}

func (s adminScene) transferToAny() error {
	err := s.db.Cluster().TransferLeadership(s.ctx, "")
	s.WaitLeader()
	return err
}

// The client's packets to its node are delayed, so it sends its first call again through another
// node. The first copy arrives after the later calls have returned.
func TestLateCopyUndoesNothing(t *testing.T) {
	t.Parallel()
	for name, calls := range map[string][]func(adminScene) error{
		"Grant":              {adminScene.grant, adminScene.revoke},
		"Revoke":             {adminScene.revoke, adminScene.grant},
		"RemoveRole":         {adminScene.removeRole, adminScene.grant},
		"NewToken":           {adminScene.newToken, adminScene.revokeTokens},
		"RevokeTokens":       {adminScene.revokeTokens, adminScene.newToken},
		"KeepPrevious":       {adminScene.keepPrevious, adminScene.keepNothing},
		"KeepPrevious, none": {adminScene.keepNothing, adminScene.keepPrevious},
		"Leave":              {adminScene.leave, adminScene.replaceDisk, adminScene.join},
		"Join":               {adminScene.join, adminScene.leave, adminScene.replaceDisk},
		"Weaken":             {adminScene.weaken, adminScene.cancelWeaken},
		"TransferLeadership": {adminScene.transfer, adminScene.transferBack},
		"Take":               {adminScene.takeAndClose},
		"Transfer to any":    {adminScene.transferToAny},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "Grant" {
				testmode.OnlyFull(t)
			}
			eachAdminScene(t, func(s adminScene) {
				if name == "Join" || name == "Leave" {
					s.delayClientAfterTermRequest()
				} else {
					s.delayClient()
				}
				begun := time.Now()
				require.NoError(s.t, clustertest.InOrder(calls...)(s))
				acknowledged := s.state()
				if took := time.Since(begun); took < time.Second || took >= lateBy {
					s.t.Fatalf("the calls took %v, so no copy is under way; want at least 1s and less than %v",
						took, lateBy)
				}
				time.Sleep(2 * lateBy)
				if later := s.state(); later != acknowledged {
					s.t.Errorf("after the calls: %s\nlater:           %s", acknowledged, later)
				}
			})
		})
	}
}

// The reply to a grant is lost. Before the retry, another admin revokes the permission.
func TestRetryAfterLostReplyUndoesNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachAdminScene(t, func(s adminScene) {
		before := s.state()
		s.Cut(s.serving, skifftest.Client)
		var granting sync.WaitGroup
		var err error
		granting.Go(func() { err = s.grant() })
		clustertest.Until(s.t, "the grant is applied", func() bool { return s.state() != before })
		require.NoError(s.t, s.DB(s.leader).Cluster().Revoke(s.ctx, "app", salaries))
		granting.Wait()
		if after := s.state(); after != before || err != nil {
			s.t.Errorf("got %s, %v\nwant %s", after, err, before)
		}
	})
}

// The client's connection closes while its grant is being replicated.
func TestRetryAfterClosedConnectionUndoesNothing(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.Net.SetLinks(memnet.Link{Delay: 5 * time.Millisecond})
		leader := c.Nodes[0]
		change := func(op access.Op) []byte {
			return command.EncodeAccess(access.EncodeChanges([]access.Change{{Op: op, Role: "app", Right: access.Read}}))
		}
		const grantCall, removeCall = 1, 2
		connection, closeConnection := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, closeConnection)
		_, _ = leader.Replica.SendOnce(replica.ForClient(connection), grantCall, "", change(access.Grant)) // nobody gets this reply
		_, err := leader.Replica.SendOnce(t.Context(), removeCall, "", change(access.Remove))
		require.NoError(t, err)
		_, err = leader.Replica.SendOnce(t.Context(), grantCall, "", change(access.Grant))
		require.NoError(t, err)
		if roles, err := leader.DB().Cluster().Roles(t.Context()); len(roles) > 0 || err != nil {
			t.Errorf("got the roles %+v, %v, want none", roles, err)
		}
	})
}

// A transfer is refused, and then its target joins. The late copy would now succeed.
func TestLateCopyOfARefusedChangeIsRefused(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachAdminScene(t, func(s adminScene) {
		require.NoError(s.t, errors.Join(s.leave(), s.replaceDisk()))
		s.SetLink(skifftest.Client, s.serving, skifftest.Link{Delay: 6 * time.Second})
		if err := s.transfer(); !errors.Is(err, skiff.ErrNotMember) {
			s.t.Fatalf("got %v, want ErrNotMember", err)
		}
		require.NoError(s.t, s.join())
		time.Sleep(12 * time.Second)
		if got := s.Leader(); got != s.leader {
			s.t.Errorf("node %d leads, want node %d", got, s.leader)
		}
	})
}

// The reply to a Leave is lost. Its member joins again, and then receives the retry.
func TestRetriedLeaveDoesNotStopTheRejoinedMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachAdminScene(t, func(s adminScene) {
		s.other = (s.leader + 2) % 4 // the client's second node
		// The cut follows the reply with the term, and precedes the reply to the Leave.
		time.AfterFunc(2500*time.Microsecond, func() { s.Cut(s.serving, skifftest.Client) })
		left := make(chan error, 1)
		go func() { left <- s.leave() }()
		<-s.Node(s.other).Done()
		require.NoError(s.t, s.replaceDisk())
		require.NoError(s.t, s.Node(s.leader).Join(s.ctx, s.Address(s.other)))
		require.NoError(s.t, <-left)
		require.NoError(s.t, s.Node(s.other).Err())
	})
}
