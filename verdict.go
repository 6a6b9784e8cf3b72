package skiff

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Verdict is the health of a cluster at one moment; see [Diagnose].
type Verdict struct {
	Writes WriteHealth `json:"writes"`
	Leader string      `json:"leader"` // empty unless the leader has reported its status

	Voters    int `json:"voters"`
	Available int `json:"available"`  // voters that store the leader's entries, or could elect a leader
	FullDisks int `json:"full_disks"` // available voters whose disk is full
	// Tolerance is how many more voters can fail, whichever they are, before writes fail. It is -1
	// unless writes commit. A voter with a full disk counts as failed, and so does one that the next
	// leader might not reach.
	Tolerance int `json:"tolerance"`

	Problems []HealthProblem `json:"problems"` // in the order of the members
	// SafeToStop lists the members of which any one can stop without harm to writes.
	SafeToStop []string `json:"safe_to_stop"`
}

// DependsOnLinks reports whether only partitions keep the cluster from surviving a failure. It may
// still survive that of some voters.
func (v Verdict) DependsOnLinks() bool {
	return v.Tolerance == 0 && v.Available-v.FullDisks > v.Voters/2+1
}

// WriteHealth says whether a cluster commits writes, or why not.
type WriteHealth string

// The values of [Verdict.Writes].
const (
	WritesCommit   WriteHealth = "commit"
	WritesNoQuorum WriteHealth = "no_quorum"
	WritesNoLeader WriteHealth = "no_leader" // although enough voters are available
	WritesReadOnly WriteHealth = "read_only" // the quorum depends on a full disk
	// WritesUnknown means that the leader, or a voter that its quorum needs, has not reported its status.
	WritesUnknown WriteHealth = "unknown"
)

// The problems that [Diagnose] adds to those that the members report.
const (
	ProblemUnreachable       ProblemCode = "unreachable"        // it has not reported its status
	ProblemCutOff            ProblemCode = "cut_off"            // the same, but the leader reaches it
	ProblemPartitioned       ProblemCode = "partitioned"        // it has reported, but the leader cannot reach it
	ProblemBrokenLink        ProblemCode = "broken_link"        // see [MemberStatus.CannotReach]
	ProblemStalled           ProblemCode = "stalled"            // see [MemberStatus.Stalled]
	ProblemReceivingSnapshot ProblemCode = "receiving_snapshot" // a voter cannot help to commit meanwhile
	ProblemVotePending       ProblemCode = "vote_pending"       // see [MemberStatus.VotePending]
	ProblemSecretsDiffer     ProblemCode = "secrets_differ"     // see [Stats.TrustedSecrets]
)

const (
	recentContact  = 3 * time.Second // a heartbeat up to this age shows that a member runs
	partitionAfter = 5 * time.Second // a running member without a heartbeat for this long is partitioned
)

// Diagnose returns the verdict on the result of [Node.Peers] or [Cluster.Peers]. It is a pure
// function. "skiff peers", "skiff top" and the web UI show its result.
//
// The node that was asked may be the partitioned one, so no voter is safe to stop unless the leader
// has reported.
func Diagnose(members []MemberStatus) Verdict {
	d := diagnoser{members: members, secretsReference: withCommonestSecrets(members)}
	for i, m := range members {
		if m.Role == StateLeader && m.Stats != nil && (d.leader == nil || m.Stats.Term > d.leader.Stats.Term) {
			d.leader = &members[i] // one with a lower term is deposed, and has not noticed yet
		}
	}

	v := Verdict{Tolerance: -1, Problems: []HealthProblem{}, SafeToStop: []string{}}
	if d.leader != nil {
		v.Leader = d.leader.Address
	}
	for i := range members {
		v.Problems = append(v.Problems, d.problemsOf(&members[i])...)
	}

	d.judgeWrites(&v)
	for i := range members {
		if d.isSafeToStop(&members[i], &v) {
			v.SafeToStop = append(v.SafeToStop, members[i].Address)
		}
	}
	return v
}

// diagnoser holds the input of [Diagnose].
type diagnoser struct {
	members []MemberStatus
	leader  *MemberStatus // nil unless it has reported its status

	secretsReference *MemberStatus // the others' secrets are compared with its own; nil if none has any
}

// judgeWrites sets the counts of voters, Writes and Tolerance.
func (d *diagnoser) judgeWrites(v *Verdict) {
	confirmed := 0   // available voters that report free space
	brokenLinks := 0 // the most that one voter has
	for i := range d.members {
		m := &d.members[i]
		if m.Voter {
			v.Voters++
		}
		if !d.isAvailable(m) {
			continue
		}

		v.Available++
		brokenLinks = max(brokenLinks, len(m.CannotReach))
		if m.Stats.has(ProblemDiskFull) {
			v.FullDisks++
		} else if m.Stats != nil {
			confirmed++
		}
	}
	if d.leader != nil && d.leader.Stats.ReachedVoters > 0 { // it notices a failure first
		v.Available = min(v.Available, d.leader.Stats.ReachedVoters)
	}

	follows := func(m MemberStatus) bool { return m.Stats != nil && m.Stats.Leader != "" }
	quorum, withSpace := v.Voters/2+1, v.Available-v.FullDisks
	switch {
	case d.leader == nil && slices.ContainsFunc(d.members, follows):
		v.Writes = WritesUnknown
	case v.Available < quorum:
		v.Writes = WritesNoQuorum
	case d.leader == nil, d.leader.Stalled:
		v.Writes = WritesNoLeader
	case withSpace < quorum:
		v.Writes = WritesReadOnly
	case confirmed < quorum:
		v.Writes = WritesUnknown
	default:
		v.Writes, v.Tolerance = WritesCommit, max(min(confirmed, withSpace)-brokenLinks-quorum, 0)
	}
}

// isAvailable reports whether a member is a voter that can take part in a commit.
func (d *diagnoser) isAvailable(m *MemberStatus) bool {
	switch {
	case !m.Voter, m.Stalled, d.receivesSnapshot(m):
		return false
	case m.Stats == nil:
		return d.isCutOff(m)
	}
	// An initial member with an empty log has yet to be readmitted, although its role is follower.
	return m.Role != StateWaiting && m.Stats.LastIndex > 0 && !d.isPartitioned(m)
}

// isCutOff reports whether a member answers the leader, but not the node that was asked.
func (d *diagnoser) isCutOff(m *MemberStatus) bool {
	return d.leader != nil && m.Stats == nil && !m.Connected && m.LastContact >= 0 && m.LastContact < recentContact
}

// isPartitioned reports whether a member has run for some time without hearing from the leader.
func (d *diagnoser) isPartitioned(m *MemberStatus) bool {
	if d.leader == nil || m == d.leader || m.Stats == nil || m.Stats.Uptime <= partitionAfter {
		return false
	}
	return m.LastContact > partitionAfter || m.LastContact < 0 && m.Stats.Leader == ""
}

// receivesSnapshot reports whether a member or the leader lists a snapshot transfer to that member.
func (d *diagnoser) receivesSnapshot(m *MemberStatus) bool {
	isSent := func(t SnapshotTransfer) bool { return !t.Receiving && t.Peer == m.Address }
	return importsSnapshot(m) || d.leader != nil && slices.ContainsFunc(d.leader.Stats.SnapshotTransfers, isSent)
}

// importsSnapshot reports whether data of a snapshot transfer has arrived at a member.
func importsSnapshot(m *MemberStatus) bool {
	hasArrived := func(t SnapshotTransfer) bool { return t.Receiving && t.Bytes > 0 }
	return m.Stats != nil && slices.ContainsFunc(m.Stats.SnapshotTransfers, hasArrived)
}

// problemsOf returns what a member reports, and what the others know about it.
func (d *diagnoser) problemsOf(m *MemberStatus) (problems []HealthProblem) {
	add := func(code ProblemCode, detail string) {
		problems = append(problems, HealthProblem{code, m.Address, detail})
	}

	if m.Stats != nil {
		for _, p := range m.Stats.problems() {
			add(p.Code, p.Detail)
		}
	}
	switch failure := strings.Replace(m.Error, ": "+m.Address, "", 1); { // Member has the address
	case d.isCutOff(m):
		add(ProblemCutOff, failure)
	case m.Stats == nil:
		add(ProblemUnreachable, failure)
	case d.isPartitioned(m):
		add(ProblemPartitioned, "it is running, but the leader cannot reach it")
	}

	switch {
	case m.Stats.has(ProblemDiskHung): // that is the cause of the stall
	case m.Stalled && !importsSnapshot(m): // an import can take minutes after the last byte has arrived
		add(ProblemStalled, "it is stalled: it answers heartbeats, but stores no log entries; "+
			"check its disk, and the MTU of the network between it and the leader")
	case m.Voter && d.receivesSnapshot(m):
		add(ProblemReceivingSnapshot, "it is receiving a snapshot, and cannot help to commit until that is complete")
	}
	if len(m.CannotReach) > 0 {
		others := strings.Join(m.CannotReach, ", ")
		add(ProblemBrokenLink, "it cannot reach "+others+", which matters if the leader fails")
	}
	if m.VotePending != "" {
		add(ProblemVotePending, m.VotePending)
	}
	if own, other := secretsOf(m), d.secretsReference; len(own) > 0 && !slices.Equal(own, secretsOf(other)) {
		add(ProblemSecretsDiffer, fmt.Sprintf("it trusts the secrets %s, but %s trusts %s: give all members the same file",
			own, address.Short(other.Address), secretsOf(other)))
	}
	return problems
}

// secretsOf returns the fingerprints of the secrets that a member trusts. m may be nil.
func secretsOf(m *MemberStatus) []string {
	if m == nil || m.Stats == nil {
		return nil
	}
	return m.Stats.TrustedSecrets
}

// withCommonestSecrets returns the first member with the secrets that most members trust, or nil.
func withCommonestSecrets(members []MemberStatus) (commonest *MemberStatus) {
	keyOf := func(m *MemberStatus) string { return strings.Join(secretsOf(m), " ") }
	counts := map[string]int{}
	for i := range members {
		if key := keyOf(&members[i]); key != "" {
			counts[key]++
		}
	}

	for i := range members {
		if counts[keyOf(&members[i])] > counts[keyOf(commonest)] {
			commonest = &members[i]
		}
	}
	return commonest
}

// isSafeToStop reports whether writes do not depend on a member. It must hold even if the node that
// was asked is partitioned.
func (d *diagnoser) isSafeToStop(m *MemberStatus, v *Verdict) bool {
	switch {
	case !m.Voter:
		return true
	case d.leader == nil, d.isCutOff(m):
		return false
	case m.Stats == nil: // the leader cannot reach it either
		return true
	case v.Writes != WritesCommit && v.Writes != WritesReadOnly:
		return false
	case !d.isAvailable(m):
		return true
	case v.Writes == WritesReadOnly, m.Stats.has(ProblemDiskFull): // only elections and reads need it
		return v.Available-1 > v.Voters/2
	}
	return v.Tolerance > 0
}
