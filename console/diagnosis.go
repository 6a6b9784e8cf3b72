package console

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// The icons of diagnoses and events. The page draws each with a distinct shape.
const (
	signOK    = "ok"
	signWait  = "wait" // resolves without intervention
	signWarn  = "warn" // works, but needs an operator
	signBad   = "bad"  // does not work
	signLead  = "lead"
	signJoin  = "join"
	signLeave = "leave"
	signCopy  = "copy"
)

// diagnosis is the page's headline about the cluster's health, with advice for the operator. It
// contains no frequently changing numbers, because screen readers announce each change.
type diagnosis struct {
	Sign    string
	Head    string
	Todo    string
	Command string // a command line that is shown after Todo
}

// diagnose returns the most urgent diagnosis. Each rule returns the zero value if it does not
// apply. The rules after withoutLeader assume that there is a leader.
func (s *situation) diagnose() diagnosis {
	for _, rule := range []func() diagnosis{
		s.outside, s.withoutLeader, s.whileReadOnly, s.withLosses, s.withPartition, s.withDamage, s.withLowDisk,
		s.withWarnings, s.whileCatchingUp, s.whileNotReady,
	} {
		if a := rule(); a.Head != "" {
			return a
		}
	}
	return s.healthy()
}

// outside applies if the page's node is not a running member of a cluster.
func (s *situation) outside() diagnosis {
	switch {
	case s.self.State == skiff.StateFailed:
		return diagnosis{signBad, "Failed: this node has stopped itself to protect its data.", s.problem, ""}
	case s.self.State == skiff.StateRemoved:
		return diagnosis{signWarn, "This node was removed from the cluster.", s.problem, ""}
	case s.self.State == skiff.StateStopped:
		return diagnosis{signWait, "This node is not running.", "It is starting or stopping.", ""}
	case len(s.voters()) == 0:
		return diagnosis{signWait, "This node has not joined a cluster yet.", sentence(s.self.WaitingFor), ""}
	}
	return diagnosis{}
}

func (s *situation) withoutLeader() diagnosis {
	if s.leader() != nil {
		return diagnosis{}
	}
	all, lost := len(s.voters()), s.lostVoters()
	takesLong := !s.leaderlessSince.IsZero() && s.now.Sub(s.leaderlessSince) > slowElection
	a := diagnosis{signWait, "Electing a leader.", "No action is needed. Writes wait for about a second.", ""}
	switch hidden := s.first(func(m *member) bool { return m.cutOffFromHere }); {
	case hidden != nil:
		return diagnosis{signWarn, fmt.Sprintf("Partition: this node cannot connect to the leader, %s.", hidden.short()), checkPath("this node", hidden), ""}
	case s.spare() < 0:
		return s.noQuorum(lost)
	case takesLong && len(s.cuts) > 0:
		return diagnosis{signBad, "No quorum: no node can reach a majority.", "Writes are blocked; committed data is safe. Reconnect a link.", ""}
	case takesLong:
		return diagnosis{signBad, fmt.Sprintf("No leader%s, although %d of %d voters are reachable.", s.since(s.leaderlessSince), all-len(lost), all),
			"Writes are blocked; committed data is safe. " + sentence(s.self.WaitingFor), ""}
	case len(lost) > 0:
		a.Head = fmt.Sprintf("Electing a leader: %s unreachable.", are(lost))
	}
	return a
}

func (s *situation) noQuorum(lost []*member) diagnosis {
	names, missing := shorts(lost), -s.spare()
	start := list(names, "or")
	switch {
	case missing == len(lost):
		start = list(names, "and")
	case missing > 1:
		start = fmt.Sprintf("%d of %s", missing, list(names, "and"))
	}
	a := diagnosis{signBad, fmt.Sprintf("No quorum: %s unreachable%s.", list(names, "and"), s.since(latest(lost))),
		"Writes are blocked; committed data is safe. Restart " + start + ".", ""}
	switch {
	case s.playground:
	case strings.Contains(s.self.WaitingFor, "skiff "): // the node has more specific advice, such as for lost disks
		a.Todo = sentence(s.self.WaitingFor)
	default:
		a.Todo, a.Command = a.Todo+" If the nodes are running, check the network. If their disks are permanently lost:", "skiff help recover"
	}
	return a
}

// slowElection is long enough for an election with the default timeouts, also if votes are split.
const slowElection = 10 * time.Second

// replaceAfter is how long a member is down before the page offers to replace it. Most outages are
// shorter, and removing a voter lowers the fault tolerance for good.
const replaceAfter = 10 * time.Minute

func (s *situation) withLosses() diagnosis {
	lost, all, kind := s.lostVoters(), len(s.voters()), "voters"
	if len(lost) == 0 {
		lost, all, kind = s.filter((*member).down), len(s.members), "members"
	}
	if len(lost) == 0 {
		return diagnosis{}
	}
	names := list(shorts(lost), "and")
	a := diagnosis{
		Sign: signWarn,
		Head: fmt.Sprintf("%d of %d %s down: %s unreachable%s.", len(lost), all, kind, names, s.since(latest(lost))),
		Todo: fmt.Sprintf("Writes continue, with %s as the leader. %s Restart %s.", s.leader().short(), s.survives(), names),
	}
	if s.playground {
		return a
	}
	for _, m := range lost {
		if m.Connected && m.Error != "" { // it responds, but has stopped itself
			a.Todo += fmt.Sprintf(" %s reports: %s.", m.short(), m.Error)
		}
	}
	if i := slices.IndexFunc(lost, func(m *member) bool { return s.downFor(m) >= replaceAfter }); i >= 0 {
		a.Todo += fmt.Sprintf(" If %s is permanently lost, start a new node with --await-join. Add it first, then remove the old one:", lost[i].short())
		a.Command = replaceCommand(lost[i])
	} else if i := slices.IndexFunc(lost, func(m *member) bool { return !m.Connected }); i >= 0 {
		a.Todo += fmt.Sprintf(" If %s is running, check that the others can connect to %s.", lost[i].short(), hostPort(lost[i].Address))
	}
	return a
}

func replaceCommand(m *member) string {
	join := "skiff join NEW_ADDRESS"
	if !m.Voter && !m.Standby {
		join += " --nonvoter"
	}
	return join + " && skiff leave " + hostPort(m.Address)
}

// withPartition applies to a running member that the leader or this node cannot reach. Partitions
// can be one-way, so each text names the address to which connections fail.
func (s *situation) withPartition() diagnosis {
	leader := s.leader().short()
	if m := s.first(func(m *member) bool { return m.partitioned && m.Self }); m != nil {
		return diagnosis{signWarn, fmt.Sprintf("%s is the leader, but nothing arrives here: can the others connect to %s?", leader, hostPort(m.Address)),
			"Outgoing connections work. Check this node's firewall, port mapping and listen address. " + s.survives(), ""}
	}
	if m := s.first(func(m *member) bool { return m.partitioned }); m != nil {
		a := diagnosis{signWarn, fmt.Sprintf("Partition: %s is running, but the leader, %s, cannot reach it.", m.short(), leader), checkPath(leader, m), ""}
		if s.playground {
			a.Todo = "Reconnect the link, and it catches up."
		}
		a.Todo += " " + s.survives()
		return a
	}
	if m := s.first(func(m *member) bool { return m.cutOffFromHere }); m != nil {
		return diagnosis{signWarn, fmt.Sprintf("Partition: the leader can reach %s, but this node cannot.", m.short()), checkPath("this node", m), ""}
	}
	return diagnosis{}
}

func checkPath(from string, to *member) string {
	return fmt.Sprintf("Check that %s can connect to %s.", from, hostPort(to.Address))
}

func (s *situation) withDamage() diagnosis {
	damaged := s.filter(func(m *member) bool { return m.runs() && m.Stats.Damage != "" })
	if len(damaged) == 0 {
		return diagnosis{}
	}
	return diagnosis{signWarn, fmt.Sprintf("Corruption: %s damaged.", are(damaged)),
		"A node repairs its state from a healthy replica when it restarts. Check its disk. " + sentence(withoutKeys(damaged[0].Stats.Damage)), ""}
}

// withWarnings applies to a cluster that works, but needs an operator.
func (s *situation) withWarnings() diagnosis {
	const checkSlow = "Writes do not wait for it while the other voters are healthy. Check its disk, CPU load and network."
	leader := s.leader()
	if m := s.first((*member).failsToKeepUp); m != nil {
		return diagnosis{signWarn, fmt.Sprintf("Replication lag: %s cannot keep up with the writes.", m.short()), checkSlow, ""}
	}
	if m := s.first(func(m *member) bool { return m.slow }); m != nil {
		a := diagnosis{signWarn, fmt.Sprintf("High latency: %s responds much more slowly than the others.", m.short()), checkSlow, ""}
		if m == leader && len(s.voters()) > 1 {
			a.Todo, a.Command = "It is the leader, so all writes wait for it. Check its disk, CPU load and network, and transfer the leadership:", "skiff transfer"
		}
		return a
	}
	if m := s.first(func(m *member) bool { return m.VotePending != "" }); m != nil {
		return diagnosis{signWarn, m.short() + " has not been promoted to voter yet.", sentence(m.VotePending), ""}
	}
	if plan := leader.Stats.Placement; plan != nil && plan.Degraded != "" {
		return diagnosis{signWarn, "The placement policy is not met.", sentence(plan.Degraded), ""}
	}
	return diagnosis{}
}

func (s *situation) whileCatchingUp() diagnosis {
	m := s.first((*member).catchesUp)
	if m == nil {
		return diagnosis{}
	}
	a := diagnosis{signWait, fmt.Sprintf("Catching up: %s is replicating the log entries that it missed.", m.short()), "No action is needed.", ""}
	if m.received < 1 {
		a.Head = fmt.Sprintf("Catching up: %s is receiving a snapshot.", m.short())
	}
	if !s.playground {
		a.Todo, a.Command = "No action is needed. Before you stop another node, wait for this one:", "skiff wait "+hostPort(m.Address)
	}
	return a
}

func (s *situation) whileNotReady() diagnosis {
	m := s.first((*member).unready)
	if m == nil {
		return diagnosis{}
	}
	a := diagnosis{signWait, m.short() + " is not ready.", strings.TrimSpace(sentence(m.Stats.WaitingFor) + " " + s.survives()), ""}
	if s.tolerance() < s.spare() {
		a.Sign = signWarn
	}
	return a
}

// healthy applies to a cluster whose members are all healthy.
func (s *situation) healthy() diagnosis {
	all, leader := len(s.voters()), s.leader()
	switch all {
	case 1:
		return diagnosis{signWarn, "No fault tolerance: " + leader.short() + " is the only voter.", "It is healthy, but no node can take over. To survive a failure, add two voters:", "skiff join NEW_ADDRESS"}
	case 2:
		return diagnosis{signWarn, "No fault tolerance: a quorum needs both voters.", "Both are healthy, but writes stop if either fails. Add a third voter:", "skiff join NEW_ADDRESS"}
	}
	leads := leader.short() + " is the leader"
	if since := s.since(s.leaderSince); since != "" {
		leads = leader.short() + " has been the leader" + since
	}
	a := diagnosis{signOK, fmt.Sprintf("Healthy: %d of %d voters are up, and %s.", all, all, leads), s.survives(), ""}
	if s.survivesZone() {
		a.Todo += " It also survives the loss of any one zone."
	}
	return a
}

// survives states the fault tolerance.
func (s *situation) survives() string {
	switch n := s.tolerance(); {
	case n <= 0:
		return "The cluster cannot survive another failure."
	case n == 1:
		return "The cluster survives 1 more failure."
	default:
		return fmt.Sprintf("The cluster survives %d more failures.", n)
	}
}

// are returns the members' names followed by "is" or "are".
func are(members []*member) string {
	if len(members) == 1 {
		return members[0].short() + " is"
	}
	return list(shorts(members), "and") + " are"
}

// survivesZone reports whether the cluster keeps its quorum after the loss of any one zone.
func (s *situation) survivesZone() bool {
	zones := map[string]int{}
	for _, m := range s.voters() {
		zones[zone(m)]++
		if zone(m) == "" || zones[zone(m)] > s.spare() {
			return false
		}
	}
	return true
}

func zone(m *member) string { return strings.Trim(m.Region+"/"+m.Zone, "/") }

// latest returns when the last of the members became unreachable, or zero if that is unknown.
func latest(members []*member) time.Time {
	last := slices.MaxFunc(members, func(a, b *member) int { return a.unreachableSince.Compare(b.unreachableSince) })
	return last.unreachableSince
}

// since formats t as the suffix " since 15:04", with the date after 12 hours. It returns "" for the
// zero time.
func (s *situation) since(t time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case s.now.Sub(t) < 12*time.Hour:
		return " since " + t.Format("15:04")
	}
	return " since " + t.Format("2 Jan, 15:04")
}

// sentence capitalizes an error text and adds a period.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}

// size formats a number of bytes with a binary unit, such as "1.5 GiB".
func size(bytes int64) string {
	for _, unit := range []string{"TiB", "GiB", "MiB", "KiB"} {
		power := int64(1) << (10 * (strings.Index("KMGT", unit[:1]) + 1))
		if bytes >= power {
			return strconv.FormatFloat(float64(bytes*10/power)/10, 'g', 4, 64) + " " + unit
		}
	}
	return "0 KiB"
}
