package skiff

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/bytesize"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// HealthProblem is something that is wrong with a member. Programs decide by Code. Later versions
// can add codes, so show the Detail of an unknown one.
type HealthProblem struct {
	Code   ProblemCode `json:"code"`
	Member string      `json:"member"` // the address of the member concerned
	Detail string      `json:"detail"` // for people; its wording can change, and it can quote a key
}

// ProblemCode is the kind of a [HealthProblem].
type ProblemCode string

// The problems that a node reports about itself, in [Stats.Problems].
const (
	ProblemSplitBrain ProblemCode = "split_brain"    // see [Stats.OtherClusterPeers]
	ProblemOutOfCPU   ProblemCode = problem.OutOfCPU // see [Stats.SchedulerDelay]
	ProblemDamaged    ProblemCode = "damaged"        // see [Stats.Damage]
	ProblemDiskFull   ProblemCode = "disk_full"      // the free space is below [Stats.DiskReserve]
	ProblemTLSReload  ProblemCode = "tls_reload"     // see [Stats.TLSReloadError]

	// A node that is not ready has one of the following. Its detail is [Stats.WaitingFor].
	ProblemDiskHung        ProblemCode = problem.DiskHung        // a write has not returned for 10 s
	ProblemCatchingUp      ProblemCode = problem.CatchingUp      // it copies from the leader
	ProblemOrphanedReplica ProblemCode = problem.OrphanedReplica // its voters were recovered or restored
	ProblemNeedsOperator   ProblemCode = problem.NeedsOperator   // waiting may not help; the detail has the steps
	ProblemNotReady        ProblemCode = "not_ready"             // any other reason
)

// findProblems returns a node's problems. waiting is why it is not ready, or nil.
func (s *Stats) findProblems(waiting error) (problems []HealthProblem) {
	add := func(code ProblemCode, format string, args ...any) {
		problems = append(problems, HealthProblem{code, s.Address, fmt.Sprintf(format, args...)})
	}

	// An orphaned replica cannot accept writes, so it is no side of a split brain.
	if len(s.OtherClusterPeers) > 0 && !problem.Has(waiting, problem.OrphanedReplica) {
		others := slices.Clone(s.OtherClusterPeers)
		for i, other := range others {
			others[i] = address.Short(other)
		}
		add(ProblemSplitBrain, "split brain: another cluster answers at %s. "+
			`Stop the nodes of one cluster; see "Split brain" in docs/operations.md`, strings.Join(others, ", "))
	}
	if s.SchedulerDelay > 0 {
		add(ProblemOutOfCPU, "its process %s, and each step of a request waits %v: %s",
			sched.OutOfCPU, s.SchedulerDelay.Round(time.Millisecond), sched.Advice)
	}
	if s.Damage != "" {
		add(ProblemDamaged, "%s: %s", s.damageAdvice(), s.Damage)
	}
	if s.DiskFree < s.DiskReserve {
		add(ProblemDiskFull, "its disk is full: %s are free, and the reserve (--disk-reserve) is %s",
			bytesize.Format(s.DiskFree), bytesize.Format(s.DiskReserve))
	}
	if s.TLSReloadError != "" {
		add(ProblemTLSReload, "it cannot reload its TLS files, and still trusts the earlier ones: %s", s.TLSReloadError)
	}

	if p, found := problem.Find(waiting,
		problem.DiskHung, problem.CatchingUp, problem.OrphanedReplica, problem.NeedsOperator); found {
		add(ProblemCode(p.Code), "%s", s.WaitingFor)
	} else if waiting != nil {
		add(ProblemNotReady, "%s", s.WaitingFor)
	}
	return problems
}

// damageAdvice says what to do about a node's damaged state.
func (s *Stats) damageAdvice() string {
	const restore = "keep the directory, and restore a backup"
	switch {
	case len(s.Peers) != 1:
		return "its state is damaged, and a restart repairs it from another member"
	case errs.MayBeTransient(s.Damage):
		return "it cannot read its state; " + errs.RetryAdvice("restart the node") + restore
	}
	return "its state is damaged, and no other member has a copy; " + restore
}

// problems returns s.Problems. It derives them if the stats were not made by a node, as in a test.
func (s *Stats) problems() []HealthProblem {
	switch {
	case len(s.Problems) > 0:
		return s.Problems
	case s.WaitingFor == "":
		return s.findProblems(nil)
	}
	return s.findProblems(errors.New(s.WaitingFor))
}

// has reports whether a node reports a problem. s may be nil.
func (s *Stats) has(code ProblemCode) bool {
	return s != nil && slices.ContainsFunc(s.problems(), func(p HealthProblem) bool { return p.Code == code })
}

// causeOf says in a few words why a member has not reported its status.
func causeOf(member string, err error) *HealthProblem {
	p := errs.Cause(member, err)
	return &HealthProblem{ProblemCode(p.Code), member, p.Detail}
}
