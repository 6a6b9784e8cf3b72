package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// The icons of diagnoses and events. The page draws each with a distinct shape.
const (
	signOK    = "ok"
	signWait  = "wait"  // resolves without intervention
	signWarn  = "warn"  // works, but needs an operator
	signBad   = "bad"   // does not work
	signLead  = "lead"  // a new leader
	signJoin  = "join"  // a member joined, or was promoted
	signLeave = "leave" // a member was removed or demoted
	signCopy  = "copy"  // a member needed a copy of the data
)

// diagnosis is the page's headline about the cluster's health, with advice for the operator. It
// contains no frequently changing numbers, because screen readers announce each change.
type diagnosis struct {
	Sign    string // the icon, such as signOK
	Head    string // the headline; empty if a rule does not apply
	Todo    string // the advice
	Command string // a command line that is shown after Todo
}

// noCommand is the Command of a diagnosis that suggests no command line.
const noCommand = ""

// diagnose returns the most urgent diagnosis. Each rule returns the zero value if it does not
// apply. The rules after diagnoseNoLeader assume that there is a leader.
func (s *situation) diagnose() diagnosis {
	for _, rule := range []func() diagnosis{
		s.diagnoseOwnNode, s.diagnoseSplitBrain, s.diagnoseNoLeader, s.diagnoseReadOnly, s.diagnoseStalledVoters,
		s.diagnoseExpiredVoters, s.diagnoseDownVoters, s.diagnoseCPU, s.diagnosePartition, s.diagnoseOverload,
		s.diagnoseDamage, s.diagnoseLowDisk, s.diagnoseWarnings, s.diagnoseExpiredMembers, s.diagnoseStalledMembers,
		s.diagnoseDownMembers, s.diagnoseCatchUp, s.diagnoseNotReady, s.diagnoseOtherProblems,
		s.diagnoseUnconfirmedVoters,
	} {
		if d := rule(); d.Head != "" {
			return d
		}
	}
	return s.diagnoseHealthy()
}

// diagnoseOwnNode applies if the page's node is not a running member of a cluster.
func (s *situation) diagnoseOwnNode() diagnosis {
	switch {
	case s.self.State == skiff.StateFailed:
		return diagnosis{signBad, "Failed: this node has stopped itself to protect its data.", s.stopReason, noCommand}
	case s.self.State == skiff.StateRemoved:
		return diagnosis{signWarn, "This node was removed from the cluster.", s.stopReason, noCommand}
	case s.self.State == skiff.StateStopped:
		return s.diagnoseStoppedNode()
	case s.receivesFirstCopy():
		return diagnosis{signWait, "This node is receiving its first copy of the data.",
			sentence(s.self.WaitingFor), noCommand}
	case detail(s.self.Problems, skiff.ProblemOrphanedReplica) != "":
		// it cannot write, so this is no split brain
		return diagnosis{signBad, "This replica's voters now belong to another cluster.",
			sentence(s.self.WaitingFor), noCommand}
	case len(s.voters()) == 0:
		return diagnosis{signWait, "This node has not joined a cluster yet.", sentence(s.self.WaitingFor), noCommand}
	}
	return diagnosis{}
}

// diagnoseStoppedNode is for the page's node before the end of its start, and after its stop.
func (s *situation) diagnoseStoppedNode() diagnosis {
	isStarting := s.self.Uptime == 0 && s.stopReason == "" // a start that has failed has a reason
	damage := sentence(withoutKeys(s.self.Damage))
	switch {
	case isStarting && damage != "":
		return diagnosis{signWait, "This node is repairing its corrupt state.",
			"It copies the state from another member. A restart would begin that copy again. " + damage, noCommand}
	case isStarting:
		return diagnosis{signWait, "This node is starting.", "It opens its data directory.", noCommand}
	case damage != "": // "skiff serve" shows the stopped node until the next one has started
		return diagnosis{signWait, "This node has stopped to repair its corrupt state.",
			"Its next start copies the state from another member, which may be under way. " + damage, noCommand}
	}
	return diagnosis{signWait, "This node is not running.", "It is stopping, or waits for its restart.", noCommand}
}

// receivesFirstCopy reports whether the page's node is catching up, and has not reached its own
// admission yet. Until then, it knows no members, or only those of the past.
func (s *situation) receivesFirstCopy() bool {
	catchingUp := len(s.self.SnapshotTransfers) > 0 || detail(s.self.Problems, skiff.ProblemCatchingUp) != ""
	return catchingUp && s.first(func(m *member) bool { return m.Self }) == nil
}

// diagnoseSplitBrain applies if any member has found nodes of another cluster.
func (s *situation) diagnoseSplitBrain() diagnosis {
	witnesses := s.having(skiff.ProblemSplitBrain)
	if len(witnesses) == 0 {
		return diagnosis{}
	}
	return diagnosis{signBad, "Two clusters: clients may write to either.",
		sentence(detail(witnesses[0].problems, skiff.ProblemSplitBrain)), noCommand}
}

// diagnoseNoLeader applies if no reachable member is the leader. It distinguishes a partition, a
// lost quorum and an election.
func (s *situation) diagnoseNoLeader() diagnosis {
	if s.leader() != nil {
		return diagnosis{}
	}

	total := len(s.voters())
	lost := s.lostVoters()
	d := diagnosis{signWait, "Electing a leader.", "No action is needed. Writes wait for about a second.", noCommand}

	// A member is cutOffFromHere if this node cannot connect to it, but some member gets its heartbeats.
	switch hiddenLeader := s.first(func(m *member) bool { return m.cutOffFromHere }); {
	case hiddenLeader != nil:
		return diagnosis{signWarn,
			fmt.Sprintf("Partition: this node cannot connect to the leader, %s.", hiddenLeader.shortName()),
			connectionAdvice("this node", hiddenLeader), noCommand}
	case s.spareVoters() < 0: // fewer voters are reachable than a quorum
		return s.diagnoseNoQuorum(lost)
	case s.cutsPreventQuorum():
		return diagnosis{signBad, "No quorum: no node can reach a majority.",
			"Writes are blocked; committed data is safe. Reconnect a link.", noCommand}
	case s.electionIsSlow():
		return diagnosis{signBad,
			fmt.Sprintf("No leader%s, although %d of %d voters are reachable.",
				s.sinceSuffix(s.leaderlessSince), total-len(lost), total),
			"Writes are blocked; committed data is safe. " + sentence(s.self.WaitingFor), noCommand}
	case len(lost) > 0:
		d.Head = fmt.Sprintf("Electing a leader: %s unreachable.", namesWithVerb(lost))
	}
	return d
}

// diagnoseCPU applies if any member's process is out of CPU. It precedes the rules that would take the
// symptoms for a partition or an overload.
func (s *situation) diagnoseCPU() diagnosis {
	busy := s.having(skiff.ProblemOutOfCPU)
	if len(busy) == 0 {
		return diagnosis{}
	}
	return diagnosis{signWarn, fmt.Sprintf("Slow: %s out of CPU.", namesWithVerb(busy)),
		"Each request waits behind the other goroutines of the process. " + sentence(sched.Advice), noCommand}
}

// diagnoseOverload applies if callers give up in the queues of any member.
func (s *situation) diagnoseOverload() diagnosis {
	if s.first(func(m *member) bool { return m.isRunning() && m.Stats.Writes.Overloaded }) == nil {
		return diagnosis{}
	}
	return diagnosis{signWarn, "Overloaded: writes arrive faster than the cluster commits them.",
		"The excess fails at its deadline. Reduce the load, and retry with a backoff.", noCommand}
}

// diagnoseNoQuorum names the lost voters, and how many of them a quorum needs. It must not advise a
// restart: if the page's node is the partitioned one, those voters are the quorum.
func (s *situation) diagnoseNoQuorum(lost []*member) diagnosis {
	names := shortNames(lost)
	missing := -s.spareVoters() // how many more voters a quorum needs
	toStart := joinNames(names, "or")
	switch {
	case missing == len(lost):
		toStart = joinNames(names, "and")
	case missing > 1:
		toStart = fmt.Sprintf("%d of %s", missing, joinNames(names, "and"))
	}

	d := diagnosis{signBad,
		fmt.Sprintf("No quorum: %s unreachable%s.",
			joinNames(names, "and"), s.sinceSuffix(lastUnreachableSince(lost))),
		"Writes are blocked; committed data is safe. Start " + toStart + ".", noCommand}
	switch {
	case s.playground: // a demo cluster needs no further advice
	case detail(s.self.Problems, skiff.ProblemNeedsOperator) != "": // more specific advice, as for lost disks
		d.Todo = sentence(s.self.WaitingFor)
	default:
		d.Todo += " If the nodes are running, do not restart them: they may have a quorum without this node, " +
			"so check its network. If their disks are permanently lost:"
		d.Command = "skiff help recover"
	}
	return d
}

// slowElection is long enough for an election with the default timeouts, also if votes are split.
const slowElection = 10 * time.Second

// replaceAfter is how long a member is down before the page offers to replace it. Most outages are
// shorter, and removing a voter lowers the fault tolerance for good.
const replaceAfter = 10 * time.Minute

// diagnoseStalledVoters applies if a voter answers the leader's heartbeats, but stores no entries.
// The leader then stays in office, even if it cannot commit.
func (s *situation) diagnoseStalledVoters() diagnosis {
	return s.diagnoseStalled(s.filter(func(m *member) bool { return m.Voter && m.isStalled() }))
}

// diagnoseStalledMembers applies to stalled nonvoters. They serve old data, but stay ready.
func (s *situation) diagnoseStalledMembers() diagnosis {
	return s.diagnoseStalled(s.filter((*member).isStalled))
}

func (s *situation) diagnoseStalled(stalled []*member) diagnosis {
	if len(stalled) == 0 {
		return diagnosis{}
	}

	problem := namesWithVerb(stalled) + " not storing log entries"
	advice := "Check the disk, and the MTU of the network between it and the leader."
	if hung := detail(stalled[0].problems, skiff.ProblemDiskHung); hung != "" {
		advice = sentence(hung)
	}

	// A network that drops entries can also drop a stalled voter's status.
	if lost := slices.DeleteFunc(s.lostVoters(), (*member).isStalled); len(lost) > 0 {
		problem += ", and " + namesWithVerb(lost) + " unreachable"
		advice += " " + s.restartAdvice(lost)
	}

	if s.verdict.Writes == skiff.WritesNoQuorum || s.verdict.Writes == skiff.WritesNoLeader {
		return diagnosis{signBad, "No quorum: " + problem + ".",
			"Writes are blocked; committed data is safe. " + advice, noCommand}
	}
	return diagnosis{signWarn, "Stalled: " + problem + ".", advice + " " + s.toleranceText(), noCommand}
}

// restartAdvice says how to bring back members that are down. The log comes first: a node that has
// stopped because its directory is gone would accept an empty one after a restart.
func (s *situation) restartAdvice(lost []*member) string {
	names := joinNames(shortNames(lost), "and")
	switch {
	case slices.ContainsFunc(lost, func(m *member) bool { return !slices.Contains(s.verdict.SafeToStop, m.Address) }):
		return "Read the log of " + names + " first. Start " + names + ", if not running."
	case s.playground:
		return "Restart " + names + "."
	}
	return "Read the log of " + names + " first. Restart " + names + "."
}

// diagnoseExpiredVoters precedes diagnoseDownVoters. With expired certificates, a voter that has
// restarted looks down, and another restart does not help.
func (s *situation) diagnoseExpiredVoters() diagnosis {
	if !slices.ContainsFunc(s.voters(), s.certificateExpired) {
		return diagnosis{}
	}
	return s.diagnoseExpiredMembers()
}

// diagnoseExpiredMembers applies if any member's TLS certificate has expired.
func (s *situation) diagnoseExpiredMembers() diagnosis {
	expired := s.filter(s.certificateExpired)
	if len(expired) == 0 {
		return diagnosis{}
	}
	return diagnosis{signBad,
		fmt.Sprintf("The TLS certificate has expired on %s.", joinNames(shortNames(expired), "and")),
		"Open connections still work, but new ones fail. Replace the files; a node reloads them without a restart.",
		noCommand}
}

// diagnoseDownVoters applies if voters are down while the cluster has a leader. A nonvoter that is
// down ranks lower: it can stay listed for days, and must not hide the problems of the voters.
func (s *situation) diagnoseDownVoters() diagnosis {
	if len(s.lostVoters()) == 0 {
		return diagnosis{}
	}
	return s.diagnoseDownMembers()
}

// diagnoseDownMembers applies if members are down while the cluster has a leader. It mentions
// nonvoters only if no voter is down.
func (s *situation) diagnoseDownMembers() diagnosis {
	lost := s.lostVoters()
	total := len(s.voters())
	kind := "voters"
	if len(lost) == 0 {
		lost = s.filter(func(m *member) bool { return m.down() && !m.removed })
		total = len(s.members)
		kind = "members"
	}
	if len(lost) == 0 {
		return diagnosis{}
	}

	d := diagnosis{
		Sign: signWarn,
		Head: fmt.Sprintf("%d of %d %s down: %s unreachable%s.",
			len(lost), total, kind, joinNames(shortNames(lost), "and"), s.sinceSuffix(lastUnreachableSince(lost))),
		Todo: s.writesText() + " " + s.restartAdvice(lost),
	}
	if s.verdict.Tolerance < 0 {
		d.Sign = signBad
	}

	mayBeGone := kind == "members" && !slices.ContainsFunc(lost, func(m *member) bool { return m.Connected })
	if mayBeGone { // an orchestrator replaces a pod instead of restarting it
		advice, command := s.removalAdvice(lost)
		d.Todo = s.writesText() + " " + advice
		d.Command = command
		return d
	}
	if s.playground {
		return d // a demo cluster needs no further advice
	}

	// These respond, but have stopped themselves.
	failed := slices.DeleteFunc(slices.Clone(lost), func(m *member) bool { return !m.Connected || m.Error == "" })
	for _, m := range failed[:min(len(failed), maxNames)] {
		d.Todo += fmt.Sprintf(" %s reports: %s.", m.shortName(), m.errorText())
	}
	if i := slices.IndexFunc(lost, func(m *member) bool { return s.downFor(m) >= replaceAfter }); i >= 0 {
		d.Todo += fmt.Sprintf(" If %s is permanently lost, start a new node with --await-join. "+
			"Add it first, then remove the old one:", lost[i].shortName())
		d.Command = replaceCommand(lost[i])
	} else if i := slices.IndexFunc(lost, func(m *member) bool { return !m.Connected }); i >= 0 {
		d.Todo += fmt.Sprintf(" If %s is running, check that the others can connect to %s.",
			lost[i].shortName(), hostPort(lost[i].Address))
	}
	return d
}

// writesText says whether writes commit although members are down, and how many more failures the
// cluster survives. A leader alone is no proof: it keeps its office while heartbeats are answered.
func (s *situation) writesText() string {
	if s.verdict.Tolerance < 0 {
		return s.toleranceText()
	}
	writes := cmp.Or(s.failingWritesText(), "Writes continue, with "+s.leader().shortName()+" as the leader.")
	return writes + " " + s.toleranceText()
}

// failingWritesText names the members through which many writes fail, or returns "".
func (s *situation) failingWritesText() string {
	failing := s.filter(func(m *member) bool { return m.writesFail })
	if len(failing) == 0 {
		return ""
	}
	return "More than 5% of the recent writes through " + joinNames(shortNames(failing), "and") + " have failed."
}

// removalAdvice is for unreachable nonvoters. It says when the leader will have removed them all, or
// how to make it do so.
func (s *situation) removalAdvice(lost []*member) (advice, command string) {
	advice = "If such a replica still exists, check its process and its network. " +
		"One that was replaced needs no restart; "
	if s.removeAfter == 0 {
		command = "skiff placement set --remove-after 2m"
		if voters := len(s.voters()); voters > 3 && s.leader().Stats.Placement == nil {
			command += fmt.Sprint(" --voters ", voters) // a new policy would have three
		}
		return advice + "the leader removes it if this is set:", command
	}

	// The leader's timer starts a moment after its last contact, and the page shows only minutes.
	latest := slices.MinFunc(lost, func(a, b *member) int { return cmp.Compare(s.downFor(a), s.downFor(b)) })
	due := s.now.Add(s.removeAfter - s.downFor(latest)).Add(time.Minute)
	if s.now.After(due) { // or the policy is new, and the timer has started with it
		return advice + "the leader has not removed it yet. This shows what it waits for:", "skiff placement plan"
	}
	return advice + "the leader will remove it by about " + s.formatTime(due) + ".", noCommand
}

// replaceCommand returns the command line that replaces a lost member with a new node.
func replaceCommand(m *member) string {
	join := "skiff join NEW_ADDRESS"
	if !m.Voter && !m.Standby {
		join += " --nonvoter"
	}
	return join + " && skiff leave " + shell.Quote(address.Argument(m.Address))
}

// diagnosePartition applies to a running member that the leader or this node cannot reach. Partitions
// can be one-way, so each text names the address to which connections fail.
func (s *situation) diagnosePartition() diagnosis {
	leader := s.leader().shortName()
	if m := s.first(func(m *member) bool { return m.has(skiff.ProblemPartitioned) && m.Self }); m != nil {
		return diagnosis{signWarn,
			fmt.Sprintf("%s is the leader, but nothing arrives here: can the others connect to %s?",
				leader, hostPort(m.Address)),
			"Outgoing connections work. If this node's IP address is new, wait for DNS. " +
				"Otherwise check its firewall, port mapping and listen address. " + s.toleranceText(), noCommand}
	}

	if m := s.first(func(m *member) bool { return m.has(skiff.ProblemPartitioned) }); m != nil {
		d := diagnosis{signWarn,
			fmt.Sprintf("Partition: %s is running, but the leader, %s, cannot reach it.", m.shortName(), leader),
			connectionAdvice(leader, m), noCommand}
		if s.playground {
			d.Todo = s.writableSide() + "Reconnect the link, and " + m.shortName() + " catches up."
		}
		d.Todo += " " + s.toleranceText()
		return d
	}

	if m := s.first(func(m *member) bool { return m.cutOffFromHere }); m != nil {
		return diagnosis{signWarn,
			fmt.Sprintf("Partition: the leader can reach %s, but this node cannot.", m.shortName()),
			connectionAdvice("this node", m), noCommand}
	}

	if m := s.first(func(m *member) bool { return len(m.CannotReach) > 0 }); m != nil {
		other := s.first(func(other *member) bool { return other.Address == m.CannotReach[0] })
		advice := connectionAdvice(m.shortName(), other)
		if s.playground {
			advice = "Reconnect the link."
		}
		return diagnosis{signWarn, fmt.Sprintf("Partition: %s cannot reach %s.", m.shortName(), other.shortName()),
			s.writesText() + " " + advice, noCommand}
	}
	return diagnosis{}
}

// writableSide returns a sentence that names the side of a partition that accepts writes, or "".
func (s *situation) writableSide() string {
	if s.verdict.Tolerance < 0 {
		return ""
	}
	side := s.filter(func(m *member) bool { return m.isRunning() && !m.has(skiff.ProblemPartitioned) })
	return "Only the leader's side accepts writes: " + joinNames(shortNames(side), "and") + ". "
}

func connectionAdvice(from string, to *member) string {
	return fmt.Sprintf("Check that %s can connect to %s.", from, hostPort(to.Address))
}

// diagnoseDamage applies if a running member reports corrupt data.
func (s *situation) diagnoseDamage() diagnosis {
	damaged := s.having(skiff.ProblemDamaged)
	if len(damaged) == 0 {
		return diagnosis{}
	}
	advice := quotedText.ReplaceAllString(detail(damaged[0].problems, skiff.ProblemDamaged), "…") // see withoutKeys
	return diagnosis{signWarn, fmt.Sprintf("Corruption or a read error on %s.", joinNames(shortNames(damaged), "and")),
		"Check the disk. " + sentence(clip(advice, 200)), noCommand}
}

// diagnoseWarnings returns a diagnosis for a cluster that works, but needs an operator: a member
// lags or is slow, a promotion to voter is pending, the placement policy is not met, or writes fail.
func (s *situation) diagnoseWarnings() diagnosis {
	const checkSlow = "Writes do not wait for it while the other voters are healthy. Check its disk, CPU load and network."
	leader := s.leader()
	if m := s.first((*member).failsToKeepUp); m != nil {
		return diagnosis{signWarn, fmt.Sprintf("Replication lag: %s cannot keep up with the writes.", m.shortName()),
			checkSlow, noCommand}
	}

	if m := s.first(func(m *member) bool { return m.slow }); m != nil {
		d := diagnosis{signWarn,
			fmt.Sprintf("High latency: %s responds much more slowly than the others.", m.shortName()),
			checkSlow, noCommand}
		if m == leader && len(s.voters()) > 1 {
			d.Todo = "It is the leader, so all writes wait for it. Check its disk, CPU load and network, and transfer the leadership:"
			d.Command = "skiff transfer"
		}
		return d
	}

	if m := s.first(func(m *member) bool { return m.VotePending != "" }); m != nil {
		return diagnosis{signWarn, m.shortName() + " has not been promoted to voter yet.",
			sentence(m.VotePending), noCommand}
	}
	if plan := leader.Stats.Placement; plan != nil && plan.Degraded != "" {
		return diagnosis{signWarn, "The placement policy is not met.", sentence(plan.Degraded), noCommand}
	}

	if head := s.failingWritesText(); head != "" {
		return diagnosis{signWarn, head, `The callers' errors say why; see "Writes fail" in docs/operations.md.`, noCommand}
	}
	return diagnosis{}
}

// diagnoseCatchUp applies if a member is receiving a snapshot, or is far behind.
func (s *situation) diagnoseCatchUp() diagnosis {
	m := s.first((*member).isCatchingUp)
	if m == nil {
		return diagnosis{}
	}

	d := diagnosis{signWait,
		fmt.Sprintf("Catching up: %s is replicating the log entries that it missed.", m.shortName()),
		"No action is needed.", noCommand}
	if m.isReceivingSnapshot() {
		d.Head = fmt.Sprintf("Catching up: %s is receiving a snapshot.", m.shortName())
	}
	if !s.playground {
		d.Todo = "No action is needed. Before you stop another node, wait for this one:"
		d.Command = "skiff wait " + shell.Quote(address.Argument(m.Address))
	}
	return d
}

// diagnoseNotReady applies if a running member is not ready. It is a warning if the fault tolerance
// is lower than the number of reachable voters suggests.
func (s *situation) diagnoseNotReady() diagnosis {
	m := s.first((*member).unready)
	if m == nil {
		return diagnosis{}
	}
	reason := sentence(m.Stats.WaitingFor)
	if m.Stats.Leader == "" && m.has(skiff.ProblemNotReady) { // its own reason is that there is no leader
		reason = "It has not heard from the leader yet."
	}
	d := diagnosis{signWait, m.shortName() + " is not ready.",
		strings.TrimSpace(reason + " " + s.toleranceText()), noCommand}

	// spareVoters counts all reachable voters beyond a quorum, and tolerance only those that take
	// part in commits.
	if s.verdict.Tolerance < s.spareVoters() {
		d.Sign = signWarn
	}
	return d
}

// diagnoseOtherProblems shows a problem that no rule knows, such as one of a later version.
func (s *situation) diagnoseOtherProblems() diagnosis {
	m := s.first(func(m *member) bool { return len(m.problems) > 0 && !m.removed })
	if m == nil {
		return diagnosis{}
	}
	return diagnosis{signWarn, m.shortName() + " has a problem.",
		sentence(withoutKeys(m.problems[0].Detail)), noCommand}
}

// diagnoseUnconfirmedVoters applies if all voters report good health, but one has not answered the
// leader within HeartbeatTimeout, as just after an election or at the start of a partition.
func (s *situation) diagnoseUnconfirmedVoters() diagnosis {
	if s.verdict.Available == s.verdict.Voters {
		return diagnosis{}
	}

	advice := "If that lasts, check the voters' network and CPU load. "
	if s.tenure <= slowElection {
		advice = "That is normal for a moment after an election. "
	}
	return diagnosis{signWait,
		fmt.Sprintf("Only %d of %d voters have answered the leader.", s.verdict.Available, s.verdict.Voters),
		advice + s.toleranceText(), noCommand}
}

// diagnoseHealthy applies to a cluster whose members are all healthy.
func (s *situation) diagnoseHealthy() diagnosis {
	total := len(s.voters())
	leader := s.leader()
	join := "skiff join NEW_ADDRESS"
	if m := s.first(func(m *member) bool { return s.playground && !m.Voter }); m != nil {
		join = fmt.Sprint("skiff join ", s.indexOf(m)+1) // the demo numbers its nodes
	}

	switch total {
	case 1:
		return diagnosis{signWarn, "No fault tolerance: " + leader.shortName() + " is the only voter.",
			"It is healthy, but no node can take over. To survive a failure, add two voters:", join}
	case 2:
		return diagnosis{signWarn, "No fault tolerance: a quorum needs both voters.",
			"Both are healthy, but writes stop if either fails. Add a third voter:", join}
	}

	leads := leader.shortName() + " is the leader"
	if since := s.sinceSuffix(s.leaderSince); since != "" {
		leads = leader.shortName() + " has been the leader" + since
	}
	d := diagnosis{signOK, fmt.Sprintf("Healthy: %d of %d voters are up, and %s.", total, total, leads),
		s.toleranceText(), noCommand}
	if s.survivesZone() {
		d.Todo += " It also survives the loss of any one zone."
	}
	return d
}

// toleranceText returns a sentence that says how many more failures the cluster survives.
func (s *situation) toleranceText() string {
	switch n := s.verdict.Tolerance; {
	case n < 0:
		return "Writes may be blocked: too few voters are known to store them."
	case s.verdict.DependsOnLinks():
		return "The cluster may not survive another failure."
	case n == 0:
		return "The cluster cannot survive another failure."
	case n == 1:
		return "The cluster survives 1 more failure."
	default:
		return fmt.Sprintf("The cluster survives %d more failures.", n)
	}
}

// namesWithVerb returns the members' names followed by "is" or "are".
func namesWithVerb(members []*member) string {
	if len(members) == 1 {
		return members[0].shortName() + " is"
	}
	return joinNames(shortNames(members), "and") + " are"
}

// survivesZone reports whether the cluster keeps its quorum after the loss of any one zone. No zone
// may have more voters than are reachable beyond a quorum. A voter without a location makes the
// result false.
func (s *situation) survivesZone() bool {
	votersPerZone := map[string]int{}
	for _, m := range s.voters() {
		votersPerZone[zone(m)]++
		if zone(m) == "" || votersPerZone[zone(m)] > s.spareVoters() {
			return false
		}
	}
	return true
}

// zone returns a member's location as "region/zone", without the parts that are not set.
func zone(m *member) string { return strings.Trim(m.Region+"/"+m.Zone, "/") }

// lastUnreachableSince returns when the last of the members became unreachable, or zero if that is unknown.
func lastUnreachableSince(members []*member) time.Time {
	if slices.ContainsFunc(members, func(m *member) bool { return m.unreachableSince.IsZero() }) {
		return time.Time{}
	}
	last := slices.MaxFunc(members, func(a, b *member) int { return a.unreachableSince.Compare(b.unreachableSince) })
	return last.unreachableSince
}

// sinceSuffix formats t as the suffix " since 15:04". It returns "" for the zero time.
func (s *situation) sinceSuffix(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return " since " + s.formatTime(t)
}

// formatTime formats t as "15:04", with the date if it is 12 hours or more from now.
func (s *situation) formatTime(t time.Time) string {
	if s.now.Sub(t).Abs() < 12*time.Hour {
		return t.Format("15:04")
	}
	return t.Format("2 Jan, 15:04")
}

// sentence capitalizes an error text and adds a period.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}
