package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// splitBrain returns a warning if any member has found nodes of another cluster, or else "".
func splitBrain(peers []skiff.MemberStatus) string {
	var others []string
	for _, p := range peers {
		if p.Stats == nil || orphanedReplica(p.Stats) {
			continue
		}
		for _, other := range p.Stats.OtherClusterPeers {
			others = append(others, address.Short(other))
		}
	}
	if len(others) == 0 {
		return ""
	}
	slices.Sort(others)
	return fmt.Sprintf("warning: split brain: another cluster answers at %s, and clients may write to either. "+
		"Stop the nodes of one cluster; see \"Split brain\" in docs/operations.md.", strings.Join(slices.Compact(others), ", "))
}

// orphanedReplica reports whether s is from a read replica whose voters were recovered or restored.
// It cannot accept writes, so it is no side of a split brain.
func orphanedReplica(s *skiff.Stats) bool {
	return strings.Contains(s.WaitingFor, "replace this replica")
}

// memberProblems is nodeProblems, with what the leader knows about the member.
func memberProblems(p skiff.MemberStatus) []string {
	lines := nodeProblems(p.Stats)
	switch {
	case diskHangs(p.Stats): // nodeProblems has the cause
	case receivesSnapshot(p.Stats) && p.Voter:
		lines = append(lines, p.Address+": it is receiving a snapshot, and cannot help to commit until that is complete")
	case isStalled(p):
		lines = append(lines, p.Address+": it is stalled: it answers heartbeats, but stores no log entries; "+
			"check its disk, and the MTU of the network between it and the leader")
	}
	return lines
}

// isStalled is [skiff.MemberStatus.Stalled], except while the member imports a snapshot. That can
// take minutes after the last byte has arrived.
func isStalled(p skiff.MemberStatus) bool {
	return p.Stalled && (diskHangs(p.Stats) || !receivesSnapshot(p.Stats))
}

// receivesSnapshot reports whether data of a snapshot transfer has arrived at a node. s may be nil.
func receivesSnapshot(s *skiff.Stats) bool {
	hasArrived := func(t skiff.SnapshotTransfer) bool { return t.Receiving && t.Bytes > 0 }
	return s != nil && slices.ContainsFunc(s.SnapshotTransfers, hasArrived)
}

// diskHangs reports whether a node is not ready because of a hung disk. s may be nil.
func diskHangs(s *skiff.Stats) bool {
	return s != nil && strings.HasPrefix(s.WaitingFor, "the disk hangs")
}

// nodeProblems returns a line for each problem of a node: a lack of CPU, a damaged, full or hung
// disk, or voters that now belong to another cluster. s may be nil.
func nodeProblems(s *skiff.Stats) (lines []string) {
	if s != nil && s.SchedulerDelay > 0 {
		lines = append(lines, fmt.Sprintf("%s: its process %s, and each step of a request waits %s: %s",
			s.Address, sched.OutOfCPU, cli.TimeCell(s.SchedulerDelay), sched.Advice))
	}
	if s != nil && s.Damage != "" {
		lines = append(lines, fmt.Sprintf("%s: %s: %s", s.Address, damageAdvice(s), s.Damage))
	}
	if diskFull(s) {
		lines = append(lines, fmt.Sprintf("%s: its disk is full: %s are free, and --disk-reserve is %s",
			s.Address, cli.SizeCell(s.DiskFree), cli.SizeCell(s.DiskReserve)))
	}
	if diskHangs(s) || s != nil && orphanedReplica(s) {
		lines = append(lines, fmt.Sprintf("%s: %s", s.Address, s.WaitingFor))
	}
	return lines
}

// damageAdvice says what to do about a node's damaged state.
func damageAdvice(s *skiff.Stats) string {
	const restore = "keep the directory, and restore a backup"
	switch {
	case len(s.Peers) != 1:
		return "its state is damaged, and a restart repairs it from another member"
	case errs.MayBeTransient(s.Damage):
		return "it cannot read its state; " + errs.RetryAdvice("restart the node") + restore
	}
	return "its state is damaged, and no other member has a copy; " + restore
}

// diskFull reports whether a node's free space is below its --disk-reserve. s may be nil.
func diskFull(s *skiff.Stats) bool { return s != nil && s.DiskFree < s.DiskReserve }

// readOnly reports whether full disks make the cluster read-only. It mirrors the leader's rule: new
// data is accepted while a majority of the voters are up and have free space above their reserve.
func readOnly(peers []skiff.MemberStatus) bool {
	full := fullVoters(peers)
	up, all := availableVoters(peers)
	return full > 0 && up-full <= all/2
}

// fullVoters counts the voters whose free disk space is below their reserve. It omits those that
// availableVoters does not count either, or they would be subtracted twice.
func fullVoters(peers []skiff.MemberStatus) (full int) {
	for _, p := range peers {
		if p.Voter && diskFull(p.Stats) && !p.Stalled && !receivesSnapshot(p.Stats) {
			full++
		}
	}
	return full
}
