package membership_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var (
	contractSeed  = flag.Uint64("contract.seed", 1, "first seed of TestContractOfCalls")
	contractSeeds = flag.Uint64("contract.seeds", 4, "number of seeds of TestContractOfCalls")
)

const (
	// callDeadline is far longer than any fault, so no call has a reason to reach it.
	callDeadline = 30 * time.Second
	// spareAddress belongs to a node that joins and leaves. Nothing listens at mistypedAddress.
	spareAddress    = joinerAddress
	mistypedAddress = "/ip4/10.0.1.2/tcp/9490"
)

// TestContractOfCalls checks what Join, Leave, Weaken, ReadConsensus and TransferLeadership promise.
// Each round injects one fault into a cluster of three voters, and makes up to three concurrent
// calls around it, through nodes and a client. Every call
//   - returns before its deadline, and
//   - returns nil, or one of its documented errors.
//
// The method for each call states what else holds. A seed fixes the steps, but not the order of the
// goroutines, so a failure may need several runs to recur.
func TestContractOfCalls(t *testing.T) {
	t.Parallel()
	for seed := *contractSeed; seed < *contractSeed+*contractSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed != *contractSeed {
				testmode.OnlyFull(t)
			}
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3, skifftest.WithSeed(seed))
				random := rand.New(rand.NewPCG(seed, 0))

				for n := 0; n < testmode.Sample(3, 10) && !t.Failed(); n++ {
					r := round{Cluster: c, t: t, random: random, isolated: -1}
					r.run()
				}
			})
		})
	}
}

// round is one fault, and the calls around it.
type round struct {
	*skifftest.Cluster
	t      *testing.T
	random *rand.Rand // only for the test's own goroutine
	spare  *skiff.Node

	oldLeader int    // before the fault
	oldTerm   uint64 // before the fault
	fault     string
	isolated  int // the node that is cut off, or -1
	moves     int // how many calls may move the leadership

	calls         sync.WaitGroup
	joins, leaves []*error // the results for the spare node
	checks        []func() // run once all calls have returned, and the cluster has recovered
}

func (r *round) run() {
	r.SetLinks(skifftest.Link{Delay: time.Millisecond, Jitter: time.Millisecond})
	r.oldLeader = r.WaitLeader()
	r.oldTerm = r.Node(r.oldLeader).Term()
	r.spare = startJoiner(r.t, r.Transport(spareAddress))
	defer func() { _ = r.spare.Stop(r.deadline()) }()

	r.injectFault()
	r.startCalls()
	time.Sleep(time.Duration(r.random.IntN(1000)) * time.Millisecond)

	r.Heal()
	r.eachNode(r.Restart)
	r.calls.Wait()
	time.Sleep(2 * time.Second) // for the elections that the calls or the fault still cause
	r.WaitReady()

	for _, check := range r.checks {
		check()
	}
	r.checkSpare()

	r.undoCalls()
}

// startCalls starts one to three random calls, up to 8 ms apart.
func (r *round) startCalls() {
	calls := []func(){r.weaken, r.weaken, r.transfer, r.readConsensus, r.join, r.leave, r.leaveAsLeader, r.mistype}
	for range 1 + r.random.IntN(3) {
		calls[r.random.IntN(len(calls))]()
		time.Sleep(time.Duration(r.random.IntN(3)*r.random.IntN(5)) * time.Millisecond)
	}
}

// undoCalls cancels all weakenings, and removes the spare node.
func (r *round) undoCalls() {
	for i := range 3 {
		require.NoError(r.t, r.Node(i).Weaken(r.deadline(), 0))
	}
	if err := r.Node(0).Leave(r.deadline(), spareAddress); !errors.Is(err, skiff.ErrNotMember) {
		require.NoError(r.t, err)
	}
}

// injectFault returns while the cluster is still dealing with the fault.
func (r *round) injectFault() {
	i := r.pick()
	isolate := func() {
		r.isolated = i
		r.Partition([]int{i}, []int{(i + 1) % 3, (i + 2) % 3})
	}
	faults := []struct {
		name   string
		inject func()
	}{
		{"none", func() {}},
		{"restart", func() { r.Stop(i); r.Restart(i) }},
		{"crash", func() { r.Kill(i) }},
		{"long crash", func() { r.Kill(i); time.Sleep(time.Second); r.Restart(i) }},
		{"blackout", func() { r.eachNode(r.Kill); r.eachNode(r.Restart) }},
		{"partition", isolate},
		{"long partition", func() { isolate(); time.Sleep(time.Second) }},
	}

	fault := faults[r.random.IntN(len(faults))]
	r.fault = fault.name
	r.logf("leader %d, fault at %d: %s", r.oldLeader, i, fault.name)
	fault.inject()
}

// After Weaken has returned nil, the node does not lead. It is weakened until another leader is
// elected, and no longer. An election during the call may count or not, unless it deposes the node.
func (r *round) weaken() {
	i := r.pick()
	r.moves++
	leaderBefore, termBefore := r.latestLeader()

	// An election counts from when a running node learns of it. A restarted node must not count it.
	n := r.Node(i)
	learnsLate := i == r.isolated && i == r.oldLeader || n != nil && n.Term() < termBefore && r.fault != "long crash"

	var termAfter uint64
	err := r.call("Weaken", r.Address(i), func(ctx context.Context, cluster skiff.Cluster, address string) error {
		err := cluster.Weaken(ctx, address, time.Hour)
		var leader string
		leader, termAfter = r.latestLeader()
		if err == nil && leader == address {
			r.t.Errorf("node %d leads when Weaken returns", i)
		}
		return err
	}, skiff.ErrUnreachable, skiff.ErrPeerRefused)

	r.checks = append(r.checks, func() {
		leader, term := r.latestLeader()
		noElection := leaderBefore != "" && term == termBefore
		onlyHandover := leaderBefore == r.Address(i) && term == termBefore+1
		newLeader := r.moves == 1 && term > termAfter && leader != r.Address(r.oldLeader)
		weakened := r.Node(i).State() == skiff.StateWeakened

		switch {
		case *err != nil, learnsLate:
		case !weakened && (noElection || onlyHandover):
			r.t.Errorf("node %d is not weakened, although there was no election after Weaken", i)
		case weakened && newLeader:
			r.t.Errorf("node %d is still weakened, although %s was elected after Weaken", i, leader)
		}
	})
}

// When TransferLeadership returns nil, the voter leads, unless something else has deposed it.
func (r *round) transfer() {
	to := r.Address(r.pick())
	r.moves++

	var leader string
	err := r.call("TransferLeadership", to, func(ctx context.Context, cluster skiff.Cluster, to string) error {
		defer func() { leader, _ = r.latestLeader() }()
		return cluster.TransferLeadership(ctx, to)
	}, skiff.ErrUnreachable, skiff.ErrPeerRefused)

	r.checks = append(r.checks, func() {
		if *err == nil && r.moves == 1 && leader != to {
			r.t.Errorf("%q leads when the transfer to %s returns", leader, to)
		}
	})
}

// After ReadConsensus, a stale read on the node sees every write that was acknowledged before.
func (r *round) readConsensus() {
	i := r.pickRunning()
	n, db := r.Node(i), r.DB(i).WithConsistency(skiff.StaleReads)
	key := fmt.Append(nil, r.random.Uint64())

	r.call("ReadConsensus", r.Address(i), func(ctx context.Context, _ skiff.Cluster, _ string) error {
		if err := r.Client().WithContext(ctx).Put(key, nil, nil); err != nil {
			return err
		}
		if err := n.ReadConsensus(ctx); err != nil {
			return err
		}
		_, err := db.Get(key, nil)
		return err
	})
}

// Join fails only if a concurrent Leave has removed the node; see checkSpare.
func (r *round) join() {
	err := r.call("Join", spareAddress, join, skiff.ErrNotMember, skiff.ErrUnreachable, skiff.ErrPeerRefused)
	r.joins = append(r.joins, err)
}

// leave calls Leave at some point of a Join, which takes about 40 ms.
func (r *round) leave() {
	r.join()
	time.Sleep(time.Duration(r.random.IntN(60)) * time.Millisecond)
	r.leaves = append(r.leaves, r.call("Leave", spareAddress, leave, skiff.ErrNotMember, skiff.ErrQuorum))
}

// After Leave, the node stops with ErrNodeRemoved, even if it was the leader.
func (r *round) leaveAsLeader() {
	r.moves += 2
	joinErr := new(error)
	byItself := r.random.IntN(2) == 0

	steps := func(ctx context.Context, cluster skiff.Cluster, address string) error {
		*joinErr = cluster.Join(ctx, address)
		_ = cluster.TransferLeadership(ctx, address) // otherwise a follower leaves
		if byItself {
			return r.spare.Leave(ctx, address)
		}
		return cluster.Leave(ctx, address)
	}
	err := r.call("Join, lead and Leave", spareAddress, steps, skiff.ErrNotMember, skiff.ErrQuorum)
	r.joins = append(r.joins, joinErr)
	r.leaves = append(r.leaves, err)

	r.checks = append(r.checks, func() {
		if *err == nil && len(r.joins) == 1 && !errors.Is(r.spare.Err(), skiff.ErrNodeRemoved) {
			r.t.Errorf("the node has left, but its state is %s", r.spare.State())
		}
	})
}

// checkSpare checks that the results of Join and Leave explain the membership.
func (r *round) checkSpare() {
	succeeded := func(err *error) bool { return *err == nil }
	joined := slices.ContainsFunc(r.joins, succeeded)
	left := slices.ContainsFunc(r.leaves, succeeded)

	peers, err := r.Node(0).Peers(r.deadline())
	require.NoError(r.t, err)
	i := slices.IndexFunc(peers, func(p skiff.MemberStatus) bool { return p.Address == spareAddress })

	switch {
	case !left && len(r.joins) > 0 && !joined:
		r.t.Error("Join has failed, although the node runs, and was not removed")
	case !left && joined && (i < 0 || !peers[i].Voter):
		r.t.Error("Join has succeeded, but the node is no voter")
	case !joined && i >= 0:
		r.t.Error("no Join has succeeded, but the node is a member")
	case i >= 0 && r.spare.Err() != nil:
		r.t.Errorf("the node is a member, but has stopped: %v", r.spare.Err())
	case i < 0 && r.spare.State() != skiff.StateRemoved && r.spare.State() != skiff.StateWaiting:
		r.t.Errorf("the node is no member, but its state is %s", r.spare.State())
	}
}

// Calls for an address without a node fail. Only Leave may succeed, after a failover.
func (r *round) mistype() {
	joinErr := r.call("Join", mistypedAddress, join, skiff.ErrUnreachable)
	leaveErr := r.call("Leave", mistypedAddress, leave, skiff.ErrNotMember)

	r.checks = append(r.checks, func() {
		_, term := r.latestLeader()
		undisturbed := r.fault == "none" && term == r.oldTerm
		if *joinErr == nil || *leaveErr == nil && undisturbed {
			r.t.Error("a call for a mistyped address has succeeded")
		}
	})
}

type request func(ctx context.Context, cluster skiff.Cluster, address string) error

func join(ctx context.Context, c skiff.Cluster, address string) error  { return c.Join(ctx, address) }
func leave(ctx context.Context, c skiff.Cluster, address string) error { return c.Leave(ctx, address) }

// call makes a request in the background, through the client or a node. The result is for r.checks.
func (r *round) call(name, address string, do request, documented ...error) *error {
	via, db := "the client", r.Client()
	if r.random.IntN(3) > 0 {
		i := r.pickRunning()
		via, db = fmt.Sprint("node ", i), r.DB(i)
	}
	what := fmt.Sprintf("%s(%s) through %s", name, address, via)
	r.logf("%s", what)

	var err error
	r.calls.Go(func() {
		ctx, begun := r.deadline(), time.Now()
		err = do(ctx, db.Cluster(), address)
		r.logf("%s: %v", what, err)

		isDocumented := slices.ContainsFunc(documented, func(target error) bool { return errors.Is(err, target) })
		switch {
		case time.Since(begun) > callDeadline/2: // a client's request has a shorter deadline
			r.t.Errorf("%s took %v: %v", what, time.Since(begun), err)
		case err != nil && !isDocumented:
			r.t.Errorf("%s: undocumented error: %v", what, err)
		}
	})
	return &err
}

// latestLeader returns the highest term of any node, and that term's leader, or "" if it has none.
func (r *round) latestLeader() (leader string, term uint64) {
	nodes := []*skiff.Node{r.Node(0), r.Node(1), r.Node(2), r.spare}
	nodes = slices.DeleteFunc(nodes, func(n *skiff.Node) bool { return n == nil })

	for _, n := range nodes {
		term = max(term, n.Term())
	}
	for _, n := range nodes {
		if n.State() == skiff.StateLeader && n.Term() == term {
			leader = n.Address()
		}
	}
	return leader, term
}

// pick returns a random node. It favors the leader.
func (r *round) pick() int { return (r.oldLeader + r.random.IntN(4)) % 3 }

func (r *round) pickRunning() int {
	i := r.pick()
	if r.Node(i) == nil { // at most one is down
		return (i + 1) % 3
	}
	return i
}

func (r *round) eachNode(do func(i int)) {
	for _, i := range r.Members() {
		do(i)
	}
}

func (r *round) deadline() context.Context { return contextFor(r.t, callDeadline) }

func (r *round) logf(format string, args ...any) {
	r.t.Helper()
	r.t.Log(time.Now().Format("04:05.000"), fmt.Sprintf(format, args...))
}
