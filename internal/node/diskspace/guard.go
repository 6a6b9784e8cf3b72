package diskspace

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

const (
	// pollInterval is how often each voter is polled while commands arrive.
	pollInterval = time.Second
	// A voter is polled early once 1/pollFraction of its space above the threshold has been logged,
	// because a fast disk can fill within pollInterval.
	pollFraction = 16
	// copiesOnDisk is how many times a logged byte is stored: once in the log, and once in the
	// state store.
	copiesOnDisk = 2
	// maxWait bounds how long a command waits for current reports before it is refused.
	maxWait = 250 * time.Millisecond
	// maxReportAge is the age at which a report is outdated. Reports get that old only while the
	// cluster is idle.
	maxReportAge = 2 * pollInterval
	// bulkSize is the size, in bytes, from which a deletion command must leave space for a
	// compaction.
	bulkSize = 32 << 10
)

// Config connects a [Guard] to its node.
type Config struct {
	Voters func() []string // addresses, including the leader's
	// Ask fetches a voter's report, with a timeout.
	Ask   func(voter string) (Report, error)
	Tasks *syncutil.Group // runs Ask
}

// Guard decides at the leader whether there is space for a command. It polls the voters only while
// commands arrive. It is safe for concurrent use.
type Guard struct {
	config Config

	mu          sync.Mutex
	loggedBytes int64 // total bytes of all admitted commands
	voters      map[string]*voter
	pollDone    chan struct{} // closed when a poll finishes
	// Fast path: commands are admitted without checking the voters until loggedBytes reaches
	// fastPathLimit, or until the time fastPathUntil. A limit of 0 disables the fast path.
	fastPathLimit int64
	fastPathUntil time.Time

	spent   budget    // growth of control records while the disks are full
	renewed time.Time // when spent was cleared
}

// A threshold selects the free space that a voter must keep. User data must leave the reserve.
// Deletions must leave only the floor, below which the node's own writes could fail. Bulk deletions
// must also leave space for a compaction.
type threshold func(Report) int64

func reserve(r Report) int64     { return r.Reserve }
func halfReserve(r Report) int64 { return r.Reserve / 2 }
func floor(r Report) int64       { return r.Floor }
func bulkFloor(r Report) int64   { return r.Floor + r.Compaction }

// voter is the leader's view of one voter's disk. The zero value counts as having enough space.
type voter struct {
	report         Report
	loggedAtReport int64     // Guard.loggedBytes when report was requested
	reportedAt     time.Time // when report arrived
	polledAt       time.Time // when the latest poll started
	loggedAtPoll   int64     // Guard.loggedBytes at polledAt
	polling        bool
	unreachable    bool // the latest poll has failed
}

// NewGuard returns a guard that has no reports yet.
func NewGuard(c Config) *Guard {
	return &Guard{config: c, voters: map[string]*voter{}, pollDone: make(chan struct{}), spent: budget{}}
}

// Admit accounts for a command of size bytes that is about to be logged, or returns an
// [errs.ErrNoSpace]. cost is called only when space is short. Then user data is refused, but
// sessions, deletions and control records (small internal keys, such as leases) may use the disks'
// reserve.
//
// Admit waits briefly for reports, but never for space. A caller that timed out meanwhile could not
// tell whether its write was applied.
func (g *Guard) Admit(ctx context.Context, size int, cost func() Cost) error {
	awaitPolls(ctx, g.refreshAfterIdle)
	if _, full := g.tryAdmit(int64(size), reserve); full == nil {
		return nil
	}
	const belowReserve = "%w: %s; " + reserveRemedies
	const tooManyDeletions = "%w, even for deletions: %s; close open snapshots and iterators and run 'skiff compact', " +
		"delete fewer keys at a time, or free other space on the disks"
	const belowFloor = "%w, even for deletions: %s; " + floorRemedies
	minFree, refusal := floor, belowFloor
	switch c := cost(); {
	case !c.writes && !c.session: // tiny and rare, and needed to add members with larger disks
		g.mu.Lock()
		defer g.mu.Unlock()
		g.loggedBytes += int64(size)
		return nil
	case c.data || !g.spend(c): // user data, or control records beyond their budget
		minFree, refusal = reserve, belowReserve
	case size >= bulkSize:
		minFree, refusal = bulkFloor, tooManyDeletions
	}
	var full []string
	awaitPolls(ctx, func() (pollDone <-chan struct{}) { // so that writes resume as soon as there is space
		if pollDone, full = g.tryAdmit(int64(size), minFree); full == nil {
			return nil
		}
		return pollDone
	})
	if full == nil {
		return nil
	}
	if g.refusesDeletions() { // advice to delete keys would lead to the next refusal
		refusal = belowFloor
	}
	err := fmt.Errorf(refusal, errs.ErrNoSpace, strings.Join(full, ", "))
	if refusal != belowReserve {
		return problem.Mark(problem.NoSpaceForDeletions, err)
	}
	return err
}

// refusesDeletions reports whether the disks have no space even for the smallest deletion.
func (g *Guard) refusesDeletions() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.fullVoters(0, floor) != nil
}

// awaitPolls calls check, and again whenever the channel that it has returned is closed. It returns
// when that channel is nil, after maxWait, or when ctx is done.
func awaitPolls(ctx context.Context, check func() <-chan struct{}) {
	pollDone := check()
	if pollDone == nil {
		return
	}
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	for ; pollDone != nil; pollDone = check() {
		select {
		case <-pollDone:
		case <-timeout.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// refreshAfterIdle polls the voters whose reports are outdated: another program may have filled
// their disks. It returns a channel if the caller should wait for a poll. One current report that
// shows space is enough. That is normally the leader's own, so a write gains no round trip.
//
// For example, a write arrives after a minute without any, so all three reports are older than
// maxReportAge. Three polls start, and the write waits. If the first reply shows space, the write
// proceeds. If it shows a full disk, the write waits for the next reply, but only until the polls
// are maxWait old.
func (g *Guard) refreshAfterIdle() (pollDone <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if g.loggedBytes < g.fastPathLimit && now.Before(g.fastPathUntil) {
		return nil
	}
	g.syncVoters(g.config.Voters())
	for address, v := range g.voters {
		if now.Sub(v.reportedAt) < maxReportAge {
			if !v.belowThreshold(g.loggedBytes, reserve) {
				return nil
			}
			continue
		}
		g.pollIfDue(address, v, now, 0, reserve)
		if v.polling && !v.unreachable && now.Sub(v.polledAt) < maxWait {
			pollDone = g.pollDone
		}
	}
	return pollDone
}

// spend charges a command to the budgets for control records (small internal keys, such as leases),
// and reports whether it fits. The budgets are renewed once per pollInterval while a majority still
// has half of its reserve free. So control records keep working indefinitely, but renewals never
// let them use the other half.
func (g *Guard) spend(c Cost) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.renewed) >= pollInterval && g.fullVoters(0, halfReserve) == nil {
		clear(g.spent)
		g.renewed = time.Now()
	}
	return g.spent.spend(c)
}

// tryAdmit admits a command if a majority of voters stays above a threshold. Otherwise it returns
// descriptions of the full voters. If a running poll may change the result, pollDone is a channel
// that is closed when any poll finishes.
func (g *Guard) tryAdmit(size int64, minFree threshold) (pollDone <-chan struct{}, full []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	// Fast path: the last check found enough space, and no poll has become due since.
	if g.loggedBytes+size < g.fastPathLimit && now.Before(g.fastPathUntil) {
		g.loggedBytes += size
		return nil, nil
	}
	g.syncVoters(g.config.Voters())
	pollDone = g.pollVoters(now, size, minFree)
	if g.fullVoters(size, reserve) == nil {
		clear(g.spent) // space is not short, so the budgets for control records start over
		g.fastPathLimit, g.fastPathUntil = g.nextPoll(now, minFree)
	} else {
		g.fastPathLimit = 0 // space is short, so check every command
	}
	full = g.fullVoters(size, minFree)
	if full == nil {
		g.loggedBytes += size
	}
	return pollDone, full
}

// pollVoters starts the polls that are due. It returns g.pollDone if a reply is worth waiting for,
// and nil otherwise. The caller holds mu.
func (g *Guard) pollVoters(now time.Time, size int64, minFree threshold) (pollDone <-chan struct{}) {
	for address, v := range g.voters {
		g.pollIfDue(address, v, now, size, minFree)
		// An unreachable voter may have recovered, so its poll is worth a short wait.
		replyExpected := !v.unreachable || now.Sub(v.polledAt) < maxWait
		if v.polling && replyExpected {
			pollDone = g.pollDone
		}
	}
	return pollDone
}

// nextPoll returns the total of logged bytes, and the time, at which the next poll of any voter is
// due. The caller holds mu.
func (g *Guard) nextPoll(now time.Time, minFree threshold) (loggedBytes int64, due time.Time) {
	loggedBytes = math.MaxInt64
	due = now.Add(pollInterval)
	for _, v := range g.voters {
		loggedBytes = min(loggedBytes, v.loggedAtPoll+v.bytesPerPoll(minFree))
		if next := v.polledAt.Add(pollInterval); !v.polling && next.Before(due) {
			due = next
		}
	}
	return loggedBytes, due
}

// fullVoters describes the voters that would fall below a threshold if size more bytes were logged.
// It returns nil if a majority stays above the threshold. It also returns nil if no reachable voter
// is full, because reporting a lost quorum is raft's job. The caller holds mu.
func (g *Guard) fullVoters(size int64, minFree threshold) (full []string) {
	withSpace := 0
	for address, v := range g.voters {
		switch {
		case v.unreachable: // its last report may be outdated
		case v.belowThreshold(g.loggedBytes+size, minFree):
			full = append(full, fmt.Sprintf("%s has %v", address, v.report))
		default:
			withSpace++
		}
	}
	if withSpace > len(g.voters)/2 {
		return nil
	}
	slices.Sort(full)
	return full
}

// syncVoters makes g.voters match the configuration. The caller holds mu.
func (g *Guard) syncVoters(addresses []string) {
	maps.DeleteFunc(g.voters, func(address string, _ *voter) bool { return !slices.Contains(addresses, address) })
	for _, address := range addresses {
		if g.voters[address] == nil {
			g.voters[address] = new(voter)
		}
	}
}

// belowThreshold estimates whether the voter's free space would be below a threshold once the
// leader has logged this many bytes in total.
func (v *voter) belowThreshold(logged int64, minFree threshold) bool {
	required := minFree(v.report) // 0 if the voter has no such threshold
	estimatedFree := v.report.Free - copiesOnDisk*(logged-v.loggedAtReport)
	return required > 0 && estimatedFree < required
}

// bytesPerPoll returns the number of logged bytes after which the voter is polled early: a fraction
// of its free space above the threshold.
func (v *voter) bytesPerPoll(minFree threshold) int64 {
	required := minFree(v.report)
	spare := v.report.Free - required
	if required <= 0 || spare <= 0 || v.unreachable {
		return math.MaxInt64 / 2 // never; halved so that the caller's sum does not overflow
	}
	nodesOnDisk := int64(max(v.report.Others, 0) + 1)
	return spare/pollFraction/nodesOnDisk + 1
}

// pollIfDue polls a voter in the background if its report is old, or too many bytes were logged
// since the last poll. The caller holds mu.
func (g *Guard) pollIfDue(address string, v *voter, now time.Time, size int64, minFree threshold) {
	loggedSincePoll := g.loggedBytes - v.loggedAtPoll
	reportIsOld := now.Sub(v.polledAt) >= pollInterval || loggedSincePoll >= v.bytesPerPoll(minFree)
	// Also poll if the report showed enough space, and only the estimate since then says otherwise.
	reportedSpace := !v.unreachable && v.report.Free > minFree(v.report)
	fullByEstimate := loggedSincePoll > 0 && reportedSpace && v.belowThreshold(g.loggedBytes+size, minFree)
	if (reportIsOld || fullByEstimate) && !v.polling {
		v.polledAt = now
		v.loggedAtPoll = g.loggedBytes
		v.polling = g.config.Tasks.Go(func() { g.poll(address, v) })
	}
}

// poll fetches a voter's report, and wakes the commands that wait for it.
func (g *Guard) poll(address string, v *voter) {
	report, err := g.config.Ask(address)
	g.mu.Lock()
	defer g.mu.Unlock()
	v.polling = false
	v.unreachable = err != nil
	if err == nil {
		v.report = report
		v.reportedAt = time.Now()
		v.loggedAtReport = v.loggedAtPoll
	}
	g.fastPathLimit = 0 // makes the next command check the new report
	close(g.pollDone)
	g.pollDone = make(chan struct{})
}
