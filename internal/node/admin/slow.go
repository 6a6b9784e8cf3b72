package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Every commit waits for the leader's disk and for the leader's links. So a leader hands over to a
// voter that would commit much faster.
//
// No measurement can tell whether the slowness would follow the leadership. So a leader that a
// transfer has named, at the request of its predecessor or of a user, stays for stayFor. If another
// voter looks faster during that time, either the load is the cause or the user wants it so, and the
// time starts anew.

const (
	// stayFor outlasts the longest pause between two searches, so that the next one can renew it.
	stayFor = 2 * latency.MaxPause
	// busyRate is the growth of the log, in bytes per second, from which a leader's own entries may
	// be what delays its links. It fills a link of 0.5 Mbit/s, so a link of less than 1 Mbit/s can
	// cause a needless handover. Above it, packet loss cannot be told from a queue, and does not count.
	busyRate = 64 << 10
	// saturatedRate is the growth of the log, in bytes per second, from which throttled writes count
	// as overload. Packet loss alone also throttles them. It fills a link of 0.25 Mbit/s.
	saturatedRate = 32 << 10
	// drainFor limits how long a busy leader keeps draining its links. On saturated links, about one
	// drained sample in ten still looks slow, and this allows for several.
	drainFor = time.Second
	// maxInboundWait limits how much longer one drain pauses writes, so that two fit into drainFor.
	maxInboundWait = drainFor / 4
)

// paceWatch is the state of a leader's search for a faster voter.
type paceWatch struct {
	leader   *Leader
	search   latency.Search
	previous time.Duration // the commit estimate at the last check
}

// handover is the [Reason] of a slow leader. It sends nothing while the leader's syncs and heartbeats
// are fast, and measures in full only if a single sample is promising.
func (w *paceWatch) handover(ctx context.Context) *Handover {
	l := w.leader
	current := l.config.Raft.CommitEstimate()
	estimate := min(current, w.previous) // ignores a busy disk's single slow syncs
	w.previous = current
	if !w.search.Due(estimate) {
		return nil
	}

	if !latency.MuchFaster(l.findRival(ctx, quickSurvey).commit, estimate) {
		return nil
	}

	stopWriting := l.keepDisksWriting(ctx)
	r := l.findRival(ctx, fullSurvey)
	stopWriting()
	stillSlow := l.config.Raft.CommitEstimate() >= latency.Factor*r.commit
	if !latency.MuchFaster(r.commit, r.leaderCommit) || !stillSlow {
		return nil
	}

	if l.mustStay() {
		l.stay()
		if l.warned.First("slow leader", time.Hour) {
			l.config.Logger.Info("another voter would be faster, but a transfer has named this leader, so it stays",
				"voter", r.address, "commit", r.leaderCommit, "commit_there", r.commit)
		}
		return nil
	}
	return l.handoverTo(r)
}

// handoverTo returns the handover to a faster voter. It returns nil if the cause is a lack of CPU, and
// no such handover is allowed now.
func (l *Leader) handoverTo(r rival) *Handover {
	// A sample of the disk only reads a variable, so it times out only if its goroutine gets no CPU.
	outOfCPU := sched.Shortage() > 0 || r.leaderDisk >= latency.Never
	why := r.explain()
	if outOfCPU {
		if !l.MayHandOverForCPU() {
			return nil
		}
		why = errOutOfCPU
	}

	return &Handover{Why: why, Transfer: func(ctx context.Context) error {
		// Catching up, the request to campaign and the election may each take that long.
		ctx, cancel := sched.WithTimeout(ctx, 3*l.config.Raft.TransferTimeout()+l.config.RPCTimeout)
		defer cancel()

		err := l.transferWithRetries(ctx, r.address)
		if outOfCPU && !l.config.Raft.IsLeader() {
			l.recordCPUHandover()
		}
		return err
	}}
}

// transferWithRetries transfers the leadership to a voter. A packet that is lost twice takes 600 ms,
// which is longer than a step of a transfer may take by default. Writes wait for each attempt, so none
// starts after RPCTimeout.
func (l *Leader) transferWithRetries(ctx context.Context, to string) (err error) {
	const attempts = 3
	begun := time.Now()
	for range attempts {
		err = l.applyTransfer(ctx, membership.Change{Op: membership.OpTransfer, Address: to})
		if err == nil || !l.config.Raft.IsLeader() || time.Since(begun) > l.config.RPCTimeout {
			break
		}
	}
	return err
}

// keepDisksWriting commits empty entries until stop is called, or a transfer begins. An idle cluster
// would otherwise be judged by its last write.
func (l *Leader) keepDisksWriting(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() {
		for l.Barrier(ctx) == nil && syncutil.Sleep(ctx, 10*paceInterval) {
		}
	})
	return func() { cancel(); writer.Wait() }
}

// rival is the voter that would commit fastest.
type rival struct {
	address      string
	commit       time.Duration // if it led; latency.Never if no voter may take over
	leaderCommit time.Duration
	leaderDisk   time.Duration
}

func (r rival) explain() error {
	round := func(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
	if r.leaderCommit >= latency.Never {
		return fmt.Errorf("this leader's requests time out, and a commit would take %v with %s: check this node's network",
			round(r.commit), address.Short(r.address))
	}
	return fmt.Errorf("a commit takes %v with this leader, whose disk takes %v, and would take %v with %s: check this node's disk and network",
		round(r.leaderCommit), round(r.leaderDisk), round(r.commit), address.Short(r.address))
}

// surveyKind says how thoroughly the voters are measured.
type surveyKind struct {
	samples int
	// drains allows the leader to pause its writes, to measure its links without their queues.
	drains bool
}

var (
	quickSurvey = surveyKind{samples: 1} // only decides whether a full one is worth its cost
	fullSurvey  = surveyKind{samples: paceSamples, drains: true}
)

// findRival surveys the voters, and returns the fastest that the placement policy allows.
func (l *Leader) findRival(ctx context.Context, kind surveyKind) rival {
	self := l.config.Address
	paces := l.survey(ctx, kind)
	voters := len(consensus.Voters(l.Servers()))
	best := rival{commit: latency.Never}
	if len(paces) < 3 || voters < len(paces) { // two voters need each other; or a voter was removed meanwhile
		return best
	}

	best.leaderCommit, best.leaderDisk = commitTime(self, paces, voters), paces[self].Disk
	for _, voter := range slices.Sorted(maps.Keys(paces)) {
		if took := commitTime(voter, paces, voters); voter != self && took < best.commit &&
			l.rank(voter) <= l.rank(self) {
			best.address, best.commit = voter, took
		}
	}
	return best
}

// possibleSuccessors returns the other voters that are reachable. It returns nil if they are too few
// to commit without this leader, or if this leader vetoes a handover.
func (l *Leader) possibleSuccessors() []string {
	r := l.config.Raft
	others := slices.DeleteFunc(r.OtherVoters(), func(s raft.Server) bool { return r.Transport.Unreachable(s.ID) })
	if len(others) < 2 || l.config.Vetoes() {
		return nil
	}
	return consensus.Addresses(others)
}

// survey returns the paces of the voters that are reachable and in sync, by address. It returns nil
// if a voter vetoes a handover, or does not say whether it would.
func (l *Leader) survey(ctx context.Context, kind surveyKind) map[string]Pace {
	others := l.possibleSuccessors()
	if others == nil {
		return nil
	}
	voters := append(others, l.config.Address)

	loadSinceStart := l.watchOwnLoad()
	paces := l.measureVoters(ctx, voters, kind.samples)
	if paces == nil {
		return nil
	}

	// A queue of the leader's own entries would move with the leadership, so it must not count.
	switch load := loadSinceStart(); {
	case load == saturated:
		ignoreLinks(paces)
	case load == busy && kind.drains:
		l.discountQueues(ctx, paces, voters)
	}
	return paces
}

// ownLoad says how much the leader's own entries may delay its links.
type ownLoad int

const (
	light     ownLoad = iota // not at all
	busy                     // they may fill a link, which drains in a short pause
	saturated                // writes are throttled, and the links would not drain in time
)

// watchOwnLoad returns a function that classifies the load since this call.
func (l *Leader) watchOwnLoad() func() ownLoad {
	r := l.config.Raft
	begun, written, throttled := time.Now(), r.WrittenBytes(), r.Load() != limiter.Normal
	pending := r.PendingBytes() // one large entry can fill a link for the whole time
	return func() ownLoad {
		rate := float64(pending+r.WrittenBytes()-written) / time.Since(begun).Seconds()
		switch {
		case rate > saturatedRate && (throttled || r.Load() != limiter.Normal):
			return saturated
		case rate > busyRate:
			return busy
		}
		return light
	}
}

// measureVoters has all voters, including this leader, take samples at the same time. It returns the
// paces of those that are in sync, or nil if one vetoes or fails.
func (l *Leader) measureVoters(ctx context.Context, voters []string, samples int) map[string]Pace {
	r := l.config.Raft
	committed := r.CommitIndex()

	var own measurement
	var measuring sync.WaitGroup
	measuring.Go(func() { own = l.measure(ctx, voters, samples) })
	paces, complete := l.askPaces(ctx, voters, samples)
	measuring.Wait()
	if !complete {
		return nil
	}

	maps.DeleteFunc(paces, func(voter string, _ Pace) bool {
		return r.Transport.Match.Index(raft.ServerID(voter), r.CurrentTerm()) < committed
	})
	paces[l.config.Address] = own.pace(leaderQuantile)
	return paces
}

// discountQueues lowers the leader's round trips in paces to the shortest that it sees while its entries
// are drained. A reply may still queue behind forwarded writes, so it tries again while it looks slow.
// A retry first lets those writes arrive, which takes about as long as the previous reply did. The
// followers' limits keep them from sending more while nothing commits.
func (l *Leader) discountQueues(ctx context.Context, paces map[string]Pace, voters []string) {
	self, all := l.config.Address, max(len(consensus.Voters(l.Servers())), len(voters))
	winsByLinks := func(voter string) bool {
		took := commitTime(voter, paces, all)
		return latency.MuchFaster(took, commitTime(self, paces, all)) && !latency.MuchFaster(took, paces[self].Disk)
	}

	var inbound time.Duration // how long the forwarded writes need to arrive
	for begun := time.Now(); slices.ContainsFunc(voters, winsByLinks) && time.Since(begun) < drainFor &&
		ctx.Err() == nil; {
		drained := l.drainedLinks(ctx, voters, inbound)
		for to, took := range paces[self].Links {
			paces[self].Links[to] = min(took, drained[to])
			inbound = max(inbound, min(drained[to], maxInboundWait))
		}
	}
}

// askPaces has the other voters take n samples. complete is false if one vetoes or fails.
func (l *Leader) askPaces(ctx context.Context, voters []string, n int) (paces map[string]Pace, complete bool) {
	var mu sync.Mutex
	paces = map[string]Pace{}
	objectors := collectConcurrently(voters, func(voter string) []string {
		if voter == l.config.Address {
			return nil
		}

		p, err := l.askPace(ctx, voter, voters, n)
		if err != nil || p.Veto {
			return []string{voter}
		}

		mu.Lock()
		defer mu.Unlock()
		paces[voter] = p
		return nil
	})
	return paces, len(objectors) == 0
}

// ignoreLinks makes each link that works count as instant.
func ignoreLinks(paces map[string]Pace) {
	for _, p := range paces {
		for to, took := range p.Links {
			if took < latency.Never {
				p.Links[to] = 0
			}
		}
	}
}

// commitTime estimates how long a commit takes if the given voter leads: the slower of its own disk
// and of the follower that completes a majority. voters is the number of all voters, at least two.
func commitTime(leader string, paces map[string]Pace, voters int) time.Duration {
	var acks []time.Duration
	for follower, roundTrip := range paces[leader].Links {
		if p, inSync := paces[follower]; inSync {
			acks = append(acks, roundTrip+p.Disk)
		}
	}

	needed := voters / 2
	if len(acks) < needed {
		return latency.Never
	}
	slices.Sort(acks)
	return max(paces[leader].Disk, acks[needed-1])
}

// rank returns the position of a member's region among those that the placement policy prefers for
// the leader. Lower is better.
func (l *Leader) rank(member string) int {
	policy, _ := l.config.Policy()
	if i := slices.Index(policy.Prefer, l.config.State.Location(member).Region); i >= 0 {
		return i
	}
	return len(policy.Prefer)
}

// naming records that a transfer has named this node.
type naming struct {
	term uint64
	at   time.Time
}

// stay keeps this leader from handing over to a faster voter, for stayFor or until its term ends.
func (l *Leader) stay() { l.named.Store(&naming{l.config.Raft.CurrentTerm(), time.Now()}) }

func (l *Leader) mustStay() bool {
	n := l.named.Load()
	return n != nil && n.term == l.config.Raft.CurrentTerm() && time.Since(n.at) < stayFor
}
