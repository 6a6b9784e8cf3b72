package membership_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Nodes join, leave, crash, lose their disks, restart and transfer leadership at random while
// clients read and write. The history must be linearizable, no acknowledged write may be lost, and
// at the end all members must have the same state.
func TestLinearizableDuringMembershipChanges(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed, d := faults.Setup(t, time.Second)
	ch := newChurn(t, seed)
	defer ch.logSteps()
	for end := time.Now().Add(d); time.Now().Before(end) && !t.Failed(); {
		ch.work(25)
	}
	t.Logf("steps: %v", ch.count)
	for _, i := range ch.which(ch.down) {
		ch.bringBack(i)
	}
	ch.c.WantMembers(ch.which(ch.votes), ch.which(func(i int) bool { return ch.slots[i].member && !ch.slots[i].voter }))
	ch.c.WantSameState()
}

// churn changes a cluster's membership one step at a time. It preserves quorum: at least three
// voters are always running, and they form a majority.
type churn struct {
	t      *testing.T
	c      *clustertest.Cluster
	begun  time.Time
	remote *skiff.DB
	rnd    *rand.Rand
	slots  []slot
	steps  []string       // log of the steps
	count  map[string]int // number of steps of each kind

	mu      sync.Mutex
	away    map[int]bool // nodes that may be running, but are not members
	handles map[*skiff.Node]*skiff.DB
}

// slot is the expected state of a node.
type slot struct {
	member, voter bool
	data          bool // the node has a data directory
	told          bool // the data directory records that the node was removed
}

const (
	churnSlots  = 6
	churnVoters = 3 // minimum number of running voters
)

func newChurn(t *testing.T, seed uint64) *churn {
	c := clustertest.New(t, 3, func(o *skiff.Options) {
		// Keep the logs short, so that a node that was down needs a snapshot transfer.
		o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 64, 500*time.Millisecond, 64
		if seed%2 == 1 {
			o.LogStore = skiff.LogStoreWAL
		}
	})
	ch := &churn{
		t:       t,
		c:       c,
		begun:   time.Now(),
		remote:  clustertest.Dial(c),
		rnd:     rand.New(rand.NewPCG(seed, 0)),
		slots:   make([]slot, churnSlots),
		count:   map[string]int{},
		away:    map[int]bool{},
		handles: map[*skiff.Node]*skiff.DB{},
	}
	for i := range ch.slots {
		if i < c.Founders {
			ch.slots[i] = slot{member: true, voter: true, data: true}
		} else {
			c.Reserve(clustertest.Standby)
		}
	}
	return ch
}

// work takes steps while clients read and write, and checks their history.
func (ch *churn) work(steps int) {
	ch.t.Helper()
	load := faults.Begin(ch.t, ch, faults.LoadOptions{
		Seed:      ch.rnd.Uint64(),
		Workloads: []faults.Workload{faults.Registers, faults.Sets, faults.Counters},
	})
	defer load.Stop()
	for range steps {
		load.Await(5 + ch.rnd.IntN(15))
		ch.step()
	}
	load.Await(20)
	load.End()
}

// Members, DB and Client implement faults.Nodes.
func (ch *churn) Members() (members []int) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for i := range ch.slots {
		if !ch.away[i] {
			members = append(members, i)
		}
	}
	return members
}

func (ch *churn) DB(i int) *skiff.DB {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	n := ch.c.Node(i)
	if n == nil || ch.away[i] {
		return nil
	}
	if ch.handles[n] == nil {
		ch.handles[n] = n.DB()
	}
	return ch.handles[n]
}

func (ch *churn) Client() *skiff.DB { return ch.remote }

// setAway sets whether clients avoid a node, because it is not a member.
func (ch *churn) setAway(node int, away bool) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.away[node] = away
}

// step makes a random change that is possible now.
func (ch *churn) step() {
	ch.t.Helper()
	steps := []struct {
		name string
		try  func() bool
	}{
		{"join", ch.join},
		{"join by itself", ch.joinByItself},
		{"join as a nonvoter", ch.joinAsNonvoter},
		{"promote", ch.promote},
		{"leave", ch.leave},
		{"leave", ch.leave},
		{"stop", ch.stop},
		{"kill", ch.kill},
		{"start", func() bool { return ch.start(false) }},
		{"wipe and start", func() bool { return ch.start(true) }},
		{"weaken", ch.weaken},
		{"transfer", ch.transfer},
	}
	for _, i := range ch.rnd.Perm(len(steps)) {
		ch.note("%s", steps[i].name)
		if steps[i].try() {
			ch.count[steps[i].name]++
			return
		}
		ch.steps = ch.steps[:len(ch.steps)-1]
	}
}

// note adds a line to the log of the steps.
func (ch *churn) note(format string, args ...any) {
	ch.steps = append(ch.steps, fmt.Sprintf("%v: ", time.Since(ch.begun).Round(time.Millisecond))+fmt.Sprintf(format, args...))
}

// logSteps prints the steps of a failed test.
func (ch *churn) logSteps() {
	if ch.t.Failed() {
		ch.t.Log(strings.Join(ch.steps, "\n"))
	}
}

// which returns the slots for which is returns true.
func (ch *churn) which(is func(i int) bool) (all []int) {
	for i := range ch.slots {
		if is(i) {
			all = append(all, i)
		}
	}
	return all
}

// pick returns a random slot for which is returns true, or -1 if no slot matches.
func (ch *churn) pick(is func(i int) bool) int {
	all := ch.which(is)
	if len(all) == 0 {
		return -1
	}
	return all[ch.rnd.IntN(len(all))]
}

func (ch *churn) votes(i int) bool  { return ch.slots[i].voter }
func (ch *churn) runs(i int) bool   { return ch.slots[i].member && ch.c.Node(i) != nil }
func (ch *churn) down(i int) bool   { return ch.slots[i].member && ch.c.Node(i) == nil }
func (ch *churn) absent(i int) bool { return !ch.slots[i].member }

// spare reports whether the cluster would still have enough voters after a change. running is the
// number of voters that would stop, and counted the number that would leave the configuration.
func (ch *churn) spare(running, counted int) bool {
	alive := len(ch.which(func(i int) bool { return ch.votes(i) && ch.runs(i) })) - running
	return alive >= churnVoters && alive > (len(ch.which(ch.votes))-counted)/2
}

// mayLose reports whether a node may be stopped.
func (ch *churn) mayLose(i int) bool {
	return ch.runs(i) && (!ch.votes(i) || ch.spare(1, 0))
}

// change requests a membership change through a member or the client until it succeeds. A
// leadership transfer may run concurrently.
func (ch *churn) change(what string, do func(skiff.Cluster) error) {
	ch.t.Helper()
	disturbed := make(chan struct{})
	disturb := ch.disturbance()
	go func() { defer close(disturbed); disturb() }()
	defer func() { <-disturbed }()
	for try := 0; ; try++ {
		through := ch.through()
		err := do(through)
		switch {
		case err == nil, try > 0 && errors.Is(err, skiff.ErrNotMember): // the first attempt has succeeded
			return
		case errors.Is(err, skiff.ErrNotRunning), errors.Is(err, skiff.ErrNodeRemoved): // the node that was asked has stopped; retry
		default:
			ch.t.Fatalf("%s: %v", what, err)
		}
	}
}

// through returns the cluster as seen from a random node, or from the client.
func (ch *churn) through() skiff.Cluster {
	if ch.rnd.IntN(churnSlots) == 0 {
		return ch.remote.Cluster()
	}
	return ch.c.Node(ch.pick(ch.runs)).DB().Cluster()
}

// disturbance returns a function to run concurrently with a membership change: usually a no-op,
// sometimes a leadership transfer.
func (ch *churn) disturbance() func() {
	if ch.rnd.IntN(3) > 0 {
		return func() {}
	}
	n := ch.c.Node(ch.pick(ch.runs))
	return func() {
		_ = n.TransferLeadership(clustertest.Context(ch.t), "") // may fail
	}
}

// settle waits until a new member's vote counts, which requires all entries from before its
// admission. That is certain once the member has received a later log entry.
//
// It makes two writes. The first may arrive in a snapshot, which is restored before raft has the
// log. The second arrives as an entry.
func (ch *churn) settle(i int) {
	ch.t.Helper()
	n := ch.c.Node(i)
	for range 2 {
		if err := n.DB().Put([]byte("settled"), nil, nil); err != nil {
			ch.t.Fatalf("node %d: %v", i, err)
		}
		if err := n.ReadConsensus(clustertest.Context(ch.t)); err != nil {
			ch.t.Fatalf("node %d: %v", i, err)
		}
	}
	ch.setAway(i, false)
}

// begin starts a node that is not a member. It first deletes the node's data, but may keep data
// that records the node's removal.
func (ch *churn) begin(i int, change func(*skiff.Options)) {
	ch.t.Helper()
	s := &ch.slots[i]
	if s.data && (!s.told || ch.rnd.IntN(2) == 0) {
		ch.c.Wipe(i)
	}
	ch.note("  %s", ch.c.Addrs[i])
	ch.setAway(i, true)
	ch.c.Joiners[i] = change
	ch.c.Start(i)
}

// joined is called when a node has become a member.
func (ch *churn) joined(i int, voter bool) {
	ch.slots[i] = slot{member: true, voter: voter, data: true}
	ch.settle(i)
}

// join starts a node with AwaitJoin and adds it.
func (ch *churn) join() bool {
	i := ch.pick(ch.absent)
	if i < 0 {
		return false
	}
	ch.begin(i, clustertest.Standby)
	ch.ask("join", i)
	ch.joined(i, true)
	return true
}

func (ch *churn) ask(what string, i int, options ...skiff.JoinOption) {
	ch.t.Helper()
	ch.change(what, func(c skiff.Cluster) error { return c.Join(clustertest.Context(ch.t), ch.c.Addrs[i], options...) })
}

// joinByItself starts a node with Join, which lists some members that may be down.
func (ch *churn) joinByItself() bool {
	i := ch.pick(func(i int) bool { return ch.absent(i) && !ch.slots[i].told })
	if i < 0 {
		return false
	}
	ch.begin(i, func(o *skiff.Options) { o.Join = ch.contacts(i) })
	if err := ch.c.Node(i).WaitReady(clustertest.Context(ch.t)); err != nil {
		ch.t.Fatalf("node %d: %v", i, err)
	}
	ch.ask("join again", i) // also waits until the node's own request to join has succeeded
	ch.joined(i, true)
	return true
}

// contacts returns the addresses of up to two members other than self. At least one of them is
// running.
func (ch *churn) contacts(self int) []string {
	runs := ch.pick(ch.runs)
	all := []string{ch.c.Addrs[runs]}
	if other := ch.pick(func(i int) bool { return ch.slots[i].member && i != self && i != runs }); other >= 0 {
		all = append(all, ch.c.Addrs[other])
	}
	return all
}

func (ch *churn) joinAsNonvoter() bool {
	i := ch.pick(ch.absent)
	if i < 0 {
		return false
	}
	ch.begin(i, clustertest.Standby)
	ch.ask("join as a nonvoter", i, skiff.AsNonvoter)
	ch.joined(i, false)
	return true
}

func (ch *churn) promote() bool {
	i := ch.pick(func(i int) bool { return ch.runs(i) && !ch.votes(i) })
	if i < 0 {
		return false
	}
	ch.note("  %s", ch.c.Addrs[i])
	ch.ask("promote", i)
	ch.slots[i].voter = true
	return true
}

// leave removes a member, which may be the leader, a follower, or down. The request goes through
// any node, including that member. A member that was down may restart, and then learns of its
// removal.
func (ch *churn) leave() bool {
	i := ch.pick(func(i int) bool {
		return ch.down(i) && (!ch.votes(i) || ch.spare(0, 1)) || ch.runs(i) && (!ch.votes(i) || ch.spare(1, 1))
	})
	if i < 0 {
		return false
	}
	away := ch.down(i)
	ch.note("  %s, away: %t", ch.c.Addrs[i], away)
	ch.change("leave", func(c skiff.Cluster) error { return c.Leave(clustertest.Context(ch.t), ch.c.Addrs[i]) })
	ch.setAway(i, true)
	ch.slots[i] = slot{data: true, told: !away || ch.rnd.IntN(2) == 0}
	if !ch.slots[i].told {
		return true
	}
	if away {
		ch.c.Start(i)
	}
	ch.c.WantRemoved(i)
	ch.c.Stop(i)
	return true
}

func (ch *churn) stop() bool { return ch.lose(ch.c.Stop) }
func (ch *churn) kill() bool { return ch.lose(ch.c.StopAbruptly) }

func (ch *churn) lose(how func(i int)) bool {
	i := ch.pick(ch.mayLose)
	if i < 0 {
		return false
	}
	ch.note("  %s", ch.c.Addrs[i])
	how(i)
	return true
}

// start restarts a member, with its data or without.
func (ch *churn) start(wiped bool) bool {
	i := ch.pick(ch.down)
	if i < 0 {
		return false
	}
	if wiped {
		ch.c.Wipe(i)
		nonvoter := !ch.votes(i)
		ch.c.Joiners[i] = func(o *skiff.Options) { o.Join, o.Nonvoter = ch.contacts(i), nonvoter }
		ch.setAway(i, true)
	}
	ch.bringBack(i)
	return true
}

// bringBack starts a member and waits until it is ready.
func (ch *churn) bringBack(i int) {
	ch.t.Helper()
	ch.note("  %s", ch.c.Addrs[i])
	ch.c.Start(i)
	if err := ch.c.Node(i).WaitReady(clustertest.Context(ch.t)); err != nil {
		ch.t.Fatalf("node %d: %v", i, err)
	}
	ch.settle(i)
}

func (ch *churn) weaken() bool {
	i := ch.pick(func(i int) bool { return ch.runs(i) && ch.votes(i) })
	ch.note("  %s", ch.c.Addrs[i])
	d := time.Duration(ch.rnd.Int64N(int64(3 * ch.c.Options.HeartbeatTimeout)))
	if err := ch.through().Weaken(clustertest.Context(ch.t), ch.c.Addrs[i], d); err != nil {
		ch.note("  %v", err)
	}
	return true
}

// transfer requests a leadership transfer. The target may be weakened, and refuse.
func (ch *churn) transfer() bool {
	to := ""
	if ch.rnd.IntN(2) == 0 {
		to = ch.c.Addrs[ch.pick(func(i int) bool { return ch.runs(i) && ch.votes(i) })]
	}
	ctx, cancel := context.WithTimeout(clustertest.Context(ch.t), 10*ch.c.Options.HeartbeatTimeout)
	defer cancel()
	if err := ch.through().TransferLeadership(ctx, to); err != nil {
		ch.note("  %v", err)
	}
	return true
}
