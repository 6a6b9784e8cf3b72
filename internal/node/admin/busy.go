package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
)

// A leader that is out of CPU extends its timeouts, and so stays (see package sched). That is wrong
// if the other voters are idle. Such a leader needs ten seconds for the measurement in slow.go, and
// its transfer may time out. So the others take one sample among themselves, and the leader steps
// aside.
//
// The load may follow the leadership, as with a job that runs on the leader. Each handover would
// restart that job, so they are rationed.

const (
	// cpuHandoverInterval is the minimum time between two handovers of a member for lack of CPU.
	cpuHandoverInterval = 10 * time.Minute
	// cpuSurveyInterval is the pause after a survey that has found no faster voter. A busy process
	// may lead hundreds of groups.
	cpuSurveyInterval = 5 * time.Second
)

type activeKey struct{}

// WithActive returns a context for Node.Start. While active returns true, the node makes no handover
// for lack of CPU. It is for the drop-in's active machine: all calls come from there, and it would
// take the leadership back. active must be safe for concurrent use.
func WithActive(ctx context.Context, active func() bool) context.Context {
	return context.WithValue(ctx, activeKey{}, active)
}

// ActiveFrom returns the argument of [WithActive], or nil.
func ActiveFrom(ctx context.Context) func() bool {
	active, _ := ctx.Value(activeKey{}).(func() bool)
	return active
}

// MayHandOverForCPU reports whether a handover for lack of CPU is allowed now.
func (l *Leader) MayHandOverForCPU() bool {
	if l.config.Active != nil && l.config.Active() {
		return false
	}
	if l.config.Flooded() { // those callers would stay here, and an election would only fail more of them
		return false
	}
	last := l.cpuHandoverAt.Load()
	return last == nil || time.Since(*last) >= cpuHandoverInterval
}

func (l *Leader) recordCPUHandover() { l.cpuHandoverAt.Store(new(time.Now())) }

// errOutOfCPU explains a handover for lack of CPU.
var errOutOfCPU = errors.New("this process " + sched.OutOfCPU + ", and other voters are much faster: " + sched.Advice)

// watchCPU makes a busy leader step aside, until ctx is done. It is not a [Reason], because it would
// wait for the requests of the other reasons.
func (l *Leader) watchCPU(ctx context.Context) {
	sampled := make(chan struct{}, 1)
	defer sched.Watch(func() { syncutil.Signal(sampled) })()
	for {
		select {
		case <-sampled:
			l.stepAsideIfBusy(ctx)
		case <-ctx.Done():
			return
		}
	}
}

func (l *Leader) stepAsideIfBusy(ctx context.Context) {
	r, timeout := l.config.Raft, l.config.HeartbeatTimeout
	term, delay := r.CurrentTerm(), sched.Delay()
	tolerated := timeout / 2
	if l.mustStay() { // a named leader goes only if it would step down without its grace period
		tolerated = timeout
	}
	if !r.IsLeader() || delay <= tolerated || !l.MayHandOverForCPU() {
		return
	}
	if !l.othersBeat(ctx, delay) {
		syncutil.Sleep(ctx, cpuSurveyInterval)
		return
	}
	// This ignores bursts. It comes after the survey, so that the wait for the replies counts.
	if sched.BusyFor() > 2*timeout && l.MayHandOverForCPU() && r.StepAside(term) {
		l.recordCPUHandover()
		l.config.Warn(errOutOfCPU, "gave up the leadership")
	}
}

// othersBeat reports whether a majority without this leader would commit in much less than delay.
func (l *Leader) othersBeat(ctx context.Context, delay time.Duration) bool {
	others := l.possibleSuccessors()
	paces, complete := l.askPaces(ctx, others, 1)
	voters := max(len(consensus.Voters(l.Servers())), len(others)+1)
	return complete && slices.ContainsFunc(others, func(voter string) bool {
		return latency.MuchFaster(commitTime(voter, paces, voters), delay) && l.rank(voter) <= l.rank(l.config.Address)
	})
}
