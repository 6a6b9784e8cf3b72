package console

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
)

// noon is the time of all examples.
var noon = time.Date(2026, 5, 4, 14, 13, 0, 0, time.UTC)

func at(minutesAgo float64) time.Time {
	return noon.Add(-time.Duration(minutesAgo * float64(time.Minute)))
}

// example returns a healthy cluster, with the second member as the leader.
func example(names ...string) *situation {
	s := &situation{
		now:         noon,
		leaderSince: at(11),
		tenure:      11 * time.Minute,
		self:        skiff.Stats{State: skiff.StateFollower, Ready: true, Version: skiff.Version},
	}

	for i, name := range names {
		stats := skiff.Stats{
			Term:        7,
			CommitIndex: 48211904,
			LastIndex:   48211904,

			LogSize:   1 << 30,
			StateSize: 5 << 30,
			DiskFree:  int64(38+3*i) << 30,
			DiskSize:  100 << 30,

			Version: skiff.Version,
			State:   skiff.StateFollower,
			Ready:   true,
			Uptime:  time.Hour,
		}
		s.members = append(s.members, member{
			transferProgress: 1,
			minLatency:       800 * time.Microsecond,
			Address:          "/dns/" + name + "/tcp/9490",
			Voter:            true,
			Role:             skiff.StateFollower,
			Connected:        true,
			Stats:            &stats,
			Version:          skiff.Version,
		})
		names[i] = name + ":9490"
	}

	for i, name := range shorten(names) {
		s.members[i].name = name
	}
	s.members[0].Self = true
	s.self.Address = s.members[0].Address
	return s.elect(min(1, len(names)-1))
}

func (s *situation) elect(leader int) *situation {
	for i := range s.members {
		s.members[i].Role = skiff.StateFollower
	}
	if leader >= 0 {
		s.members[leader].Role = skiff.StateLeader
	}
	return s
}

// kill makes members unreachable since minutesAgo.
func (s *situation) kill(minutesAgo float64, members ...int) *situation {
	for _, i := range members {
		m := &s.members[i]
		m.Stats, m.Connected, m.Role, m.Version, m.unreachableSince = nil, false, "", "", at(minutesAgo)
		m.Error, m.LastContact = "connection refused", noon.Sub(m.unreachableSince)
	}
	return s
}

// hang makes a member report a hung disk.
func (s *situation) hang(member int) *situation {
	s.members[member].Stalled, s.members[member].Stats.WaitingFor = true, "the disk hangs"
	s.members[member].Stats.Problems = []skiff.HealthProblem{{Code: skiff.ProblemDiskHung, Detail: "the disk hangs"}}
	return s
}

// free gives members a reserve of 300 MiB, and mib MiB of free space.
func (s *situation) free(mib int64, members ...int) *situation {
	for _, i := range members {
		s.members[i].Stats.DiskFree, s.members[i].Stats.DiskReserve = mib<<20, 300<<20
	}
	return s
}

func (s *situation) with(change func(*situation)) *situation {
	change(s)
	return s
}

func (s *situation) judged() *situation { return s.with((*situation).judge) }

// partition makes the leader's heartbeats to a member fail.
func partition(m *member) { m.LastContact = time.Minute }

// sendSnapshot makes a member report a snapshot of which a part has arrived.
func sendSnapshot(m *member) {
	m.transferProgress = 0.4
	m.Stats.SnapshotTransfers = []skiff.SnapshotTransfer{{Receiving: true, Bytes: 40, Total: 100}}
}

func three() *situation { return example("db-1.example", "db-2.example", "db-3.example") }

// stopped returns the stats of a node that is not running.
func stopped(damage string) skiff.Stats {
	return skiff.Stats{
		Address: "/dns/db-1.example/tcp/9490",
		State:   skiff.StateStopped,
		Damage:  damage,
		Version: skiff.Version,
	}
}

func nine() *situation {
	var names []string
	for _, zone := range []string{"a", "b", "c"} {
		for i := range 3 {
			names = append(names, fmt.Sprintf("db-%s%d.example", zone, i+1))
		}
	}

	s := example(names...).elect(3)
	for i := range s.members {
		m := &s.members[i]
		m.Zone = m.shortName()[3:4]
		m.Voter = !slices.Contains([]int{2, 4, 5, 8}, i)
		m.Standby = !m.Voter
	}
	return s
}

// examples lists named situations with their expected diagnoses.
var examples = []struct {
	name string
	of   func() *situation
	diagnosis
}{
	{"healthy", three, diagnosis{
		signOK, "Healthy: 3 of 3 voters are up, and db-2 has been the leader since 14:02.", survivesOne, "",
	}},
	{"a voter has not answered the new leader", func() *situation {
		return three().with(func(s *situation) { s.members[1].Stats.ReachedVoters, s.tenure = 2, 0 })
	}, diagnosis{
		signWait, "Only 2 of 3 voters have answered the leader.",
		"That is normal for a moment after an election. " + survivesNone, "",
	}},
	{"a voter has stopped answering the leader", func() *situation {
		return three().with(func(s *situation) { s.members[1].Stats.ReachedVoters = 2 })
	}, diagnosis{
		signWait, "Only 2 of 3 voters have answered the leader.",
		"If that lasts, check the voters' network and CPU load. " + survivesNone, "",
	}},
	{"down", func() *situation { return three().elect(2).kill(3, 1) }, diagnosis{
		signWarn, "1 of 3 voters down: db-2 unreachable since 14:10.",
		"Writes continue, with db-3 as the leader. " + survivesNone +
			" Read the log of db-2 first. Restart db-2. If db-2 is running, check that the others can connect to db-2.example:9490.", "",
	}},
	{"down for ten minutes", func() *situation { return three().kill(10, 2) }, diagnosis{
		signWarn, "1 of 3 voters down: db-3 unreachable since 14:03.",
		"Writes continue, with db-2 as the leader. " + survivesNone + " Read the log of db-3 first. Restart db-3. If db-3" + replaceIt,
		"skiff join NEW_ADDRESS && skiff leave db-3.example:9490",
	}},
	{"last contact in an earlier term", func() *situation {
		return three().kill(60, 2).with(func(s *situation) { s.tenure = 5 * time.Second })
	}, diagnosis{
		signWarn, "1 of 3 voters down: db-3 unreachable since 13:13.",
		"Writes continue, with db-2 as the leader. " + survivesNone +
			" Read the log of db-3 first. Restart db-3. If db-3 is running, check that the others can connect to db-3.example:9490.", "",
	}},
	{"read replica down", func() *situation {
		return example("a", "b", "c", "d").kill(10, 3).with(func(s *situation) { s.members[3].Voter = false })
	}, diagnosis{
		signWarn, "1 of 4 members down: d unreachable since 14:03.",
		"Writes continue, with b as the leader. " + survivesOne + replacedReplica,
		"skiff placement set --remove-after 2m",
	}},
	{"many replicas down", func() *situation {
		var names []string
		for i := range 103 {
			names = append(names, fmt.Sprintf("web-%d.example", i))
		}
		s := example(names...)
		for i := 3; i < len(names); i++ {
			s.members[i].Voter = false
			if i > 5 {
				s.kill(3, i)
			}
		}
		return s
	}, diagnosis{
		signWarn, "97 of 103 members down: web-6, web-7, web-8 and 94 others unreachable since 14:10.",
		"Writes continue, with web-1 as the leader. " + survivesOne + replacedReplica,
		"skiff placement set --remove-after 2m",
	}},
	{"twelve pods", func() *situation { return withPods(12).kill(3, 14) }, diagnosis{
		signWarn, "1 of 15 members down: 127.0.2.21 unreachable since 14:10.",
		"Writes continue, with skiff-1.skiff as the leader. " + survivesOne + replacedReplica,
		"skiff placement set --remove-after 2m",
	}},
	{"no quorum", func() *situation {
		return three().elect(-1).kill(8, 0, 2).with(func(s *situation) {
			s.self.Ready, s.leaderlessSince = false, at(8)
		})
	}, diagnosis{
		signBad, "No quorum: db-1 and db-3 unreachable since 14:05.",
		"Writes are blocked; committed data is safe. Start db-1 or db-3. If the nodes are running, do not restart them: " +
			"they may have a quorum without this node, so check its network. If their disks are permanently lost:",
		"skiff help recover",
	}},
	{"overloaded", func() *situation {
		return three().with(func(s *situation) { s.members[1].Stats.Writes.Overloaded = true })
	}, diagnosis{
		signWarn, "Overloaded: writes arrive faster than the cluster commits them.",
		"The excess fails at its deadline. Reduce the load, and retry with a backoff.", "",
	}},
	{"split brain", func() *situation {
		return three().kill(3, 2).with(func(s *situation) {
			s.members[0].Stats.OtherClusterPeers = []string{s.members[2].Address}
			s.members[1].Stats.OtherClusterPeers = []string{"/dns/db-4.example/tcp/9490", s.members[2].Address}
		})
	}, diagnosis{
		signBad, "Two clusters: clients may write to either.",
		`Split brain: another cluster answers at db-3.example:9490. Stop the nodes of one cluster; see "Split brain" in docs/operations.md.`,
		"",
	}},
	{"election", func() *situation {
		return three().elect(-1).kill(0, 1).with(func(s *situation) { s.leaderlessSince = noon })
	}, diagnosis{
		signWait, "Electing a leader: db-2 is unreachable.", "No action is needed. Writes wait for about a second.", "",
	}},
	{"out of CPU", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].Stats.SchedulerDelay, s.members[0].Stats.Writes.Overloaded = time.Second, true
			partition(&s.members[2])
		})
	}, diagnosis{
		signWarn, "Slow: db-3 is out of CPU.",
		"Each request waits behind the other goroutines of the process. " +
			"Limit the program's CPU-bound goroutines to fewer than GOMAXPROCS, or add cores.", "",
	}},
	{"transfer", func() *situation {
		return three().with(func(s *situation) { s.members[2].transferProgress, s.members[2].Lag = 0.4, 50000 })
	}, diagnosis{signWait, "Catching up: db-3 is receiving a snapshot.", waitForIt, "skiff wait db-3.example:9490"}},
	{"behind", func() *situation {
		return three().with(func(s *situation) { s.members[2].Lag = 50000 })
	}, diagnosis{
		signWait, "Catching up: db-3 is replicating the log entries that it missed.",
		waitForIt, "skiff wait db-3.example:9490",
	}},
	{"slow", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].slow, s.members[2].minLatency = true, 180*time.Millisecond
		})
	}, diagnosis{signWarn, "High latency: db-3 responds much more slowly than the others.", checkIt, ""}},
	{"slow disk", func() *situation {
		return three().with(func(s *situation) { s.members[2].lagging, s.members[2].Lag = true, 50000 })
	}, diagnosis{signWarn, "Replication lag: db-3 cannot keep up with the writes.", checkIt, ""}},
	{"not counted by the leader", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].Stats.Ready, s.members[2].Stats.WaitingFor, s.members[1].Stats.ReachedVoters =
				false, "its clock is wrong", 2
			s.members[2].Stats.Leader = s.members[1].Address
		})
	}, diagnosis{signWarn, "db-3 is not ready.", "Its clock is wrong. " + survivesNone, ""}},
	{"leader not known everywhere yet", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].Stats.Ready, s.members[2].Stats.WaitingFor = false, "there is no leader yet"
		})
	}, diagnosis{signWait, "db-3 is not ready.", "It has not heard from the leader yet. " + survivesOne, ""}},
	{"stuck log", func() *situation {
		return three().with(func(s *situation) { s.members[2].Stalled, s.members[2].Lag = true, 120 })
	}, diagnosis{
		signWarn, "Stalled: db-3 is not storing log entries.",
		checkMTU + survivesNone, "",
	}},
	{"hung disk and a voter down", func() *situation {
		return three().kill(3, 2).hang(0)
	}, diagnosis{
		signBad, "No quorum: db-1 is not storing log entries, and db-3 is unreachable.",
		"Writes are blocked; committed data is safe. The disk hangs. Read the log of db-3 first. Restart db-3.", "",
	}},
	{"hung disk and a voter that only the leader reaches", func() *situation {
		return three().kill(0, 2).hang(0)
	}, diagnosis{
		signWarn, "Stalled: db-1 is not storing log entries, and db-3 is unreachable.",
		"The disk hangs. Read the log of db-3 first. Start db-3, if not running. " +
			"Writes may be blocked: too few voters are known to store them.", "",
	}},
	{"a voter that only the leader reaches", func() *situation { return three().kill(0, 2) }, diagnosis{
		signWarn, "1 of 3 voters down: db-3 unreachable since 14:13.",
		"Writes continue, with db-2 as the leader. The cluster may not survive another failure." +
			" Read the log of db-3 first. Start db-3, if not running. If db-3 is running, check that the others can connect to db-3.example:9490.", "",
	}},
	{"stalled voter whose status is dropped", func() *situation {
		return three().kill(0, 2).with(func(s *situation) { s.members[2].Stalled = true })
	}, diagnosis{signWarn, "Stalled: db-3 is not storing log entries.", checkMTU + survivesNone, ""}},
	{"stalled read replica", func() *situation {
		return withPods(1).with(func(s *situation) { s.members[3].Stalled = true })
	}, diagnosis{signWarn, "Stalled: 127.0.2.10 is not storing log entries.", checkMTU + survivesOne, ""}},
	{"stalled transfer", func() *situation {
		return three().with(func(s *situation) { s.members[2].Stalled, s.members[2].transferProgress = true, 0 })
	}, diagnosis{signWarn, "Stalled: db-3 is not storing log entries.", checkMTU + survivesNone, ""}},
	{"long import of a snapshot", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].Stalled, s.members[2].transferProgress = true, 0.99
			s.members[2].Stats.SnapshotTransfers = []skiff.SnapshotTransfer{{Receiving: true, Bytes: 100, Total: 100}}
		})
	}, diagnosis{signWait, "Catching up: db-3 is receiving a snapshot.", waitForIt, "skiff wait db-3.example:9490"}},
	{"transfer and a voter down", func() *situation {
		return three().kill(3, 2).with(func(s *situation) { sendSnapshot(&s.members[0]) })
	}, diagnosis{
		signBad, "1 of 3 voters down: db-3 unreachable since 14:10.",
		"Writes may be blocked: too few voters are known to store them." +
			" Read the log of db-3 first. Restart db-3. If db-3 is running, check that the others can connect to db-3.example:9490.", "",
	}},
	{"failing writes and a voter down", func() *situation {
		return three().kill(3, 2).with(func(s *situation) { s.members[0].writesFail = true })
	}, diagnosis{
		signWarn, "1 of 3 voters down: db-3 unreachable since 14:10.",
		"More than 5% of the recent writes through db-1 have failed. " + survivesNone +
			" Read the log of db-3 first. Restart db-3. If db-3 is running, check that the others can connect to db-3.example:9490.", "",
	}},
	{"expired certificate and a voter down", func() *situation {
		return three().kill(3, 2).with(func(s *situation) { s.members[0].Stats.CertificateExpiry = at(5) })
	}, diagnosis{
		signBad, "The TLS certificate has expired on db-1.",
		"Open connections still work, but new ones fail. Replace the files; a node reloads them without a restart.", "",
	}},
	{"hung disk of the only voter", func() *situation {
		return example("db-1.example").hang(0)
	}, diagnosis{
		signBad, "No quorum: db-1 is not storing log entries.",
		"Writes are blocked; committed data is safe. The disk hangs.", "",
	}},
	{"low disk and a read replica down", func() *situation {
		return example("a", "b", "c", "d").free(500, 2).kill(10, 3).with(func(s *situation) { s.members[3].Voter = false })
	}, diagnosis{
		signWarn, "Low disk space on c.",
		"Writes are refused when no majority of the voters has more free space than its reserve. " + freeSpaceAdvice,
		"skiff sizes",
	}},
	{"down and slow", func() *situation {
		return three().with(func(s *situation) {
			s.members[1].slow, s.members[1].minLatency = true, 180*time.Millisecond
		}).elect(0).kill(3, 2)
	}, diagnosis{
		signWarn, "1 of 3 voters down: db-3 unreachable since 14:10.",
		"Writes continue, with db-1 as the leader. " + survivesNone +
			" Read the log of db-3 first. Restart db-3. If db-3 is running, check that the others can connect to db-3.example:9490.", "",
	}},
	{"partition", func() *situation {
		return three().with(func(s *situation) { partition(&s.members[2]); s.members[2].Lag = 38400 })
	}, diagnosis{
		signWarn, "Partition: db-3 is running, but the leader, db-2, cannot reach it.",
		"Check that db-2 can connect to db-3.example:9490. " + survivesNone, "",
	}},
	{"partition between followers", func() *situation {
		return three().with(func(s *situation) { s.members[0].CannotReach = []string{s.members[2].Address} })
	}, diagnosis{
		signWarn, "Partition: db-1 cannot reach db-3.",
		"Writes continue, with db-2 as the leader. The cluster may not survive another failure. " +
			"Check that db-1 can connect to db-3.example:9490.", "",
	}},
	{"demo with an isolated follower", func() *situation {
		return three().with(func(s *situation) {
			s.playground, s.cuts = true, [][2]int{{0, 2}, {1, 2}}
			partition(&s.members[2])
		})
	}, diagnosis{
		signWarn, "Partition: db-3 is running, but the leader, db-2, cannot reach it.",
		"Only the leader's side accepts writes: db-1 and db-2. Reconnect the link, and db-3 catches up. " + survivesNone, "",
	}},
	{"closed port", func() *situation {
		return three().with(func(s *situation) { partition(&s.members[0]) })
	}, diagnosis{
		signWarn, "db-2 is the leader, but nothing arrives here: can the others connect to db-1.example:9490?",
		"Outgoing connections work. If this node's IP address is new, wait for DNS. " +
			"Otherwise check its firewall, port mapping and listen address. " + survivesNone, "",
	}},
	{"no connection to the leader", func() *situation {
		return three().kill(1, 1).with(func(s *situation) { s.self.Leader = s.members[1].Address; s.judged().findCutOff() })
	}, diagnosis{
		signWarn, "Partition: this node cannot connect to the leader, db-2.",
		"Check that this node can connect to db-2.example:9490.", "",
	}},
	{"damaged", func() *situation {
		return three().with(func(s *situation) { s.members[2].Stats.Damage = `bad checksum in 000012.ldb at "user/1"` })
	}, diagnosis{
		signWarn, "Corruption or a read error on db-3.",
		"Check the disk. Its state is damaged, and a restart repairs it from another member: bad checksum in 000012.ldb at ….",
		"",
	}},
	{"read error at a single node", func() *situation {
		return example("db-1.example").with(func(s *situation) {
			s.members[0].Stats.Peers = make([]skiff.Member, 1)
			s.members[0].Stats.Damage = "read 000012.ldb: input/output error"
		})
	}, diagnosis{
		signWarn, "Corruption or a read error on db-1.",
		"Check the disk. It cannot read its state; this can be transient, so check the disk and restart the node. " +
			"If the error stays, keep the directory, and restore a backup: read 000012.ldb: input/output error.",
		"",
	}},
	{"a problem of a later version", func() *situation {
		return three().with(func(s *situation) {
			s.members[2].Stats.Problems = []skiff.HealthProblem{{Code: "hot", Detail: "its CPU is too hot"}}
		})
	}, diagnosis{signWarn, "db-3 has a problem.", "Its CPU is too hot.", ""}},
	{"low disk", func() *situation { return three().free(500, 2) }, diagnosis{
		signWarn, "Low disk space on db-3.",
		"Writes are refused when no majority of the voters has more free space than its reserve. " + freeSpaceAdvice,
		"skiff sizes",
	}},
	{"full disks", func() *situation { return three().free(0, 0).free(200, 2) }, diagnosis{
		signBad, "Read-only: the disk is full on db-1 and db-3.",
		"Reads and deletions still work, and writes resume when there is space. " + freeSpaceAdvice, "skiff sizes",
	}},
	{"full disk and a stalled voter", func() *situation { return three().free(200, 0).hang(2) }, diagnosis{
		signBad, "Read-only: the disk is full on db-1.",
		"Reads and deletions still work, and writes resume when there is space. " + freeSpaceAdvice, "skiff sizes",
	}},
	{"no free byte", func() *situation { return three().free(0, 0, 2) }, diagnosis{
		signBad, "Read-only: the disk is full on db-1 and db-3.",
		"Reads still work, but there is no space even for deletions. Free other space on the disks, or enlarge them.",
		"",
	}},
	{"full disk and a voter down", func() *situation { return three().free(200, 0).kill(1, 2) }, diagnosis{
		signBad, "Read-only: the disk is full on db-1.",
		"Reads and deletions still work, and writes resume when there is space. Start db-3, if not running. " + freeSpaceAdvice,
		"skiff sizes",
	}},
	{"failing writes", func() *situation {
		return three().with(func(s *situation) { s.members[2].writesFail = true })
	}, diagnosis{
		signWarn, "More than 5% of the recent writes through db-3 have failed.",
		`The callers' errors say why; see "Writes fail" in docs/operations.md.`, "",
	}},
	{"expired certificate", func() *situation {
		return three().with(func(s *situation) {
			s.members[0].Stats.CertificateExpiry = at(1)
			s.members[1].Stats.CertificateExpiry = noon.Add(time.Hour)
		})
	}, diagnosis{
		signBad, "The TLS certificate has expired on db-1.",
		"Open connections still work, but new ones fail. Replace the files; a node reloads them without a restart.", "",
	}},
	{"starting", func() *situation { return &situation{now: noon, self: stopped("")} }, diagnosis{
		signWait, "This node is starting.", "It opens its data directory.", "",
	}},
	{"repairing", func() *situation { return &situation{now: noon, self: stopped("bad checksum")} }, diagnosis{
		signWait, "This node is repairing its corrupt state.",
		"It copies the state from another member. A restart would begin that copy again. Bad checksum.", "",
	}},
	{"stopped for a repair", func() *situation {
		return &situation{now: noon, self: stopped("bad checksum"), stopReason: "not running"}
	}, diagnosis{
		signWait, "This node has stopped to repair its corrupt state.",
		"Its next start copies the state from another member, which may be under way. Bad checksum.", "",
	}},
	{"thirty replicas", func() *situation {
		return withPods(30).kill(3, 7).with(func(s *situation) {
			s.members[7].Error = "unreachable: the node is unresponsive: it may be frozen, overloaded or partitioned"
			s.members[8].Lag, s.members[9].Standby, s.members[0].Version = 5000, true, "0.18.0"
		})
	}, diagnosis{
		signWarn, "1 of 33 members down: 127.0.2.14 unreachable since 14:10.",
		"Writes continue, with skiff-1.skiff as the leader. " + survivesOne + replacedReplica,
		"skiff placement set --remove-after 2m",
	}},
	{"one member", func() *situation { return example("db-1.example") }, diagnosis{
		signWarn, "No fault tolerance: db-1 is the only voter.",
		"It is healthy, but no node can take over. To survive a failure, add two voters:", "skiff join NEW_ADDRESS",
	}},
	{"two voters", func() *situation { return example("db-1.example", "db-2.example") }, diagnosis{
		signWarn, "No fault tolerance: a quorum needs both voters.",
		"Both are healthy, but writes stop if either fails. Add a third voter:", "skiff join NEW_ADDRESS",
	}},
	{"nine members", nine, diagnosis{
		signOK, "Healthy: 5 of 5 voters are up, and db-b1 has been the leader since 14:02.",
		"The cluster survives 2 more failures. It also survives the loss of any one zone.", "",
	}},
	{"nine members, some down", func() *situation { return nine().kill(200, 0, 7) }, diagnosis{
		signWarn, "2 of 5 voters down: db-a1 and db-c2 unreachable since 10:53.",
		"Writes continue, with db-b1 as the leader. " + survivesNone + " Read the log of db-a1 and db-c2 first. Restart db-a1 and db-c2. If db-a1" + replaceIt,
		"skiff join NEW_ADDRESS && skiff leave db-a1.example:9490",
	}},
	{"long names", func() *situation {
		name := "skiff-orders-production-eu-central-1%c-%d.orders.internal"
		return example(fmt.Sprintf(name, 'a', 0), fmt.Sprintf(name, 'b', 1), fmt.Sprintf(name, 'c', 2)).kill(13, 2)
	}, diagnosis{
		signWarn, "1 of 3 voters down: 1c-2 unreachable since 14:00.",
		"Writes continue, with 1b-1 as the leader. " + survivesNone + " Read the log of 1c-2 first. Restart 1c-2. If 1c-2" + replaceIt,
		"skiff join NEW_ADDRESS && skiff leave skiff-orders-production-eu-central-1c-2.orders.internal:9490",
	}},
	{"different long names", func() *situation {
		return example(
			"the-machine-below-the-window-of-the-meeting-room-on-floor-4",
			"archive-and-reports-for-the-auditors-of-the-northern-region",
			"Donaudampfschifffahrtselektrizitaetenhauptbetriebswerkbau-1",
		).kill(13, 0)
	}, diagnosis{
		signWarn, "1 of 3 voters down: the-machine-…m-on-floor-4 unreachable since 14:00.",
		"Writes continue, with archive-and-…thern-region as the leader. " + survivesNone +
			" Read the log of the-machine-…m-on-floor-4 first. Restart the-machine-…m-on-floor-4. If the-machine-…m-on-floor-4" + replaceIt,
		"skiff join NEW_ADDRESS && skiff leave the-machine-below-the-window-of-the-meeting-room-on-floor-4:9490",
	}},
}

// Sentences that several examples share.
const (
	survivesOne  = "The cluster survives 1 more failure."
	survivesNone = "The cluster cannot survive another failure."
	replaceIt    = " is permanently lost, start a new node with --await-join. Add it first, then remove the old one:"
	waitForIt    = "No action is needed. Before you stop another node, wait for this one:"
	checkMTU     = "Check the disk, and the MTU of the network between it and the leader. "
	checkIt      = "Writes do not wait for it while the other voters are healthy. Check its disk, CPU load and network."
)

func TestDiagnoses(t *testing.T) {
	for _, e := range examples {
		t.Run(e.name, func(t *testing.T) {
			if got := e.of().judged().diagnose(); got != e.diagnosis {
				t.Errorf("got  %q\nwant %q", got, e.diagnosis)
			}
		})
	}
}

// exampleHistory returns ten minutes of load samples, and some events.
func exampleHistory(s *situation) *history {
	h := newHistory()
	for i := range maxSamples {
		x := float64(i)
		noise := math.Sin(x*1.3) + math.Sin(x*0.71) + math.Sin(x*2.9)
		h.samples = append(h.samples, sample{
			At:      noon.Unix() - 600 + 3*int64(i),
			Commits: 300 + 40*math.Sin(x/17),
			Local:   i < 80,
			Writes:  1240 + 160*math.Sin(x/17) + 30*noise,
			Reads:   8600 + 2400*math.Sin(x/31+2),
			P50:     1 + 0.1*noise,
			P99:     4 + noise,
		})
	}
	if s.failingWritesText() != "" {
		for i := 170; i < maxSamples; i++ {
			h.samples[i].Failed = 400 + 20*float64(i%5)
			h.addWarning(time.Unix(h.samples[i].At, 0).UTC(), "this leader commits nothing")
		}
	}
	if len(s.members) == 0 {
		return h
	}

	last := s.members[len(s.members)-1].Address
	h.addNote(at(9), signJoin, last, "joined")
	for _, m := range s.filter((*member).down) {
		h.onUnreachable(m.Address, m.unreachableSince)
	}
	h.addNote(at(1), signOK, last, "is reachable again")
	h.addNote(at(0.95), signCopy, last, "installed a snapshot")
	return h
}

const replacedReplica = " If such a replica still exists, check its process and its network. " +
	"One that was replaced needs no restart; the leader removes it if this is set:"

// withPods returns three voters, and n read replicas whose addresses differ in their last digits.
func withPods(n int) *situation {
	hosts := []string{"skiff-0.skiff", "skiff-1.skiff", "skiff-2.skiff"}
	for i := range n {
		hosts = append(hosts, fmt.Sprint("127.0.2.", 10+i))
	}
	s := example(hosts...)
	for i := range n {
		s.members[3+i].Voter = false
	}
	return s
}
