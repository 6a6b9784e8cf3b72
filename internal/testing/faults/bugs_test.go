package faults_test

import "slices"

// Several workloads can detect the same broken guarantee, and any of them may report it first.
const (
	// lostWrite matches the failures reported for an acknowledged write that was lost or never
	// stored.
	lostWrite = `not linearizable|incompatible order|G-single|sets: lost|was acknowledged|a client was told|` +
		`not all answers are the same|has version|is lost|that the cluster does not have|does not have that entry|after the latest one`
	earlyEnd   = `two have the lock|has lived for`
	wrongWatch = `watches: .*(?: after|divides|want)`
)

var bugs = slices.Concat(
	coreBugs, bootstrapBugs, readBugs, callBugs, watchBugs, leaseBugs, lifeBugs, expiryBugs, indexBugs, queueBugs,
)

// coreBugs break consensus, storage, membership, sessions and access control.
var coreBugs = []bug{
	{
		name: "the backlog includes entries after the snapshot",
		edits: []edit{{
			file: "internal/storage/raftlog/backlog.go",
			old:  "last := min(l.backlogEnd, end-1)",
			new:  "last := end - 1",
		}},
		says:  `log not found|the log begins|does not have that entry`,
		test:  "TestCrashAtEveryPoint",
		of:    ".",
		alone: true,
	},
	{
		name: "a stale local read is taken for linearizable",
		edits: []edit{{
			file: "internal/node/database/database.go",
			old:  "if consistency == protocol.StaleReads {",
			new:  "if consistency != protocol.LeaseReads {",
		}},
		says:  `views: .* want|counter is at|` + lostWrite,
		hasty: true,
	},
	{
		name: "what was applied is applied again when it is repeated",
		edits: []edit{{
			file: "internal/statemachine/sessions.go",
			old:  "			s.Record(o)\n",
			new:  "",
		}},
		says: `counters: |twice|by its receipts|` + lostWrite,
	},
	{
		name: "whoever knows the number of a session may use it",
		edits: []edit{{
			file: "internal/statemachine/sessions.go",
			old:  "	if !owner && !hasToken(c, s.Secret) {\n",
			new:  "	if false {\n",
		}},
		says: `tells the outcome of that`,
	},
	{
		name: "the leader acknowledges what is not committed",
		edits: []edit{{
			file: "internal/node/replica/propose.go",
			old: `	response, err := propose(ctx, raft.Log{Data: cmd, Extensions: command.AppendChecksum(stamp, cmd)})
`,
			new: `	var response any
	committed := make(chan struct{})
	r.peerProgress.wg.Go(func() {
		response, err = propose(ctx, raft.Log{Data: cmd, Extensions: command.AppendChecksum(stamp, cmd)})
		close(committed)
	})
	hasty, cancel := context.WithTimeout(context.Background(), r.config.HeartbeatTimeout/5)
	defer cancel()
	c, _ := command.Decode(cmd)
	if c == nil || len(c.Writes) == 0 {
		hasty = context.Background()
	}
	select {
	case <-committed:
	case <-hasty.Done():
		all := command.Outcome{Span: command.Span{First: c.Seq, Count: uint64(len(c.Writes))}, Index: r.raft.LastIndex()}
		return command.Result{Index: all.Index, Outcomes: []command.Outcome{all}}, nil
	}
`,
		}},
		says: lostWrite,
	},
	{
		name: "a leader counts itself before its disk has an entry",
		edits: []edit{{
			file: "internal/consensus/pipeline.go",
			old:  "if p.awaitEntries(",
			new:  "if failed && p.awaitEntries(",
		}},
		says: lostWrite,
		only: "lose power",
	},
	{
		name: "a snapshot is listed before its state is swapped in",
		edits: []edit{{
			file: "internal/node/snapshot/receive.go",
			old:  "	stop := keepAlive(conn)\n",
			// The sleep stands for a large state, which takes longer.
			new: "	_ = t.config.Machine.Store().Mark(h.Marker)\n	stop := keepAlive(conn)\n	time.Sleep(time.Second)\n",
		}},
		says: `behind its own snapshot marker`,
		only: "catches up",
	},
	{
		name: "a wiped node votes",
		edits: []edit{{
			file: "internal/membership/admission.go",
			old: `	if !granted {
		return ErrNotAdmitted
	}
	ok := true
`,
			new: `	if !granted {
		return nil
	}
	ok := true
`,
		}, {
			file: "internal/membership/replaced.go",
			old:  "isReplaced(process.Identity, admitted) || m.hasLostData(address, process)",
			new:  "isReplaced(process.Identity, admitted)",
		}},
		says: lostWrite,
		only: "a wiped node meets",
	},
	{
		name: "the log is truncated past the state that is synced",
		edits: []edit{{
			file: "internal/storage/batch.go",
			old:  "err := s.write(b, &opt.WriteOptions{Sync: true})",
			new:  "err := s.write(b, &opt.WriteOptions{Sync: false})",
		}},
		says: `data is damaged|` + lostWrite,
		only: "kill",
	},
	{
		name: "an older copy of a disk votes",
		edits: []edit{{
			file: "internal/membership/rollback.go",
			old:  "	if m.config.Raft.CommitIndex() == 0 && m.hasOther",
			new:  "	if false && m.hasOther",
		}},
		says: lostWrite,
		only: "older copy",
	},
	{
		name: "nodes do not notice that they have applied different entries",
		edits: []edit{{
			file: "internal/membership/history.go",
			old:  "	if c.Has, err = m.relate(e); err != nil {\n",
			new:  "	if err != nil {\n",
		}},
		says: `is not ready|has ended|was acknowledged`,
		test: "TestMajorityForgetsWrites",
	},
	{
		name: "several clusters of one node take writes",
		edits: []edit{{
			file: "internal/membership/onlymember.go",
			old:  "	conflict := inOtherCluster && ",
			new:  "	conflict := false && ",
		}},
		says: `there are \d clusters`,
		test: "TestOperatorMistakes",
	},
	{
		name: "a leader trusts its lease for longer than followers stick to it",
		edits: []edit{{
			file: "internal/consensus/readindex.go",
			old:  "	return min(r.config.LeaderLease, time.Duration(leaseRatio*float64(stickiness)))",
			new:  "	return max(r.config.LeaderLease, time.Duration(leaseRatio*float64(stickiness)))",
		}},
		says: `not linearizable`,
		only: "times are",
	},
	{
		name: "a read on a probe connection does not need its answer",
		edits: []edit{{
			file: "internal/consensus/readindex.go",
			old:  "!t.probes.ask(r.Servers(), term) || !r.majorityAckedAfter(term, lastSent) {",
			new:  "!t.probes.ask(r.Servers(), term) || lastSent == 0 {",
		}},
		// Random faults need minutes to find it: only the first reads after a partition use these connections.
		says:  `with one of four followers`,
		of:    "internal/testing/clustertest/consensus",
		test:  "TestProbesNeedAMajority",
		alone: true,
	},
	{
		name: "a late answer on a probe connection counts for a later read",
		edits: []edit{{
			file: "internal/consensus/probepool.go",
			old:  "	p.t.Acks.record(s.peer.ID, ack)\n",
			new:  "	p.t.Acks.record(s.peer.ID, p.t.Acks.begin(ack.Term))\n",
		}},
		says:  `another value may have been acknowledged`,
		of:    "internal/testing/clustertest/consensus",
		test:  "TestLateAnswerToOneOfManyReads",
		alone: true,
	},
	{
		name: "a read during the proof counts although the state was behind",
		edits: []edit{{
			file: "internal/node/replica/read.go",
			old:  "valid && index <= applied,",
			new:  "valid && applied > 0,",
		}},
		says:  `a stale read`,
		of:    "internal/testing/clustertest/consensus",
		test:  "TestSpeculativeReadIsRepeatedIfTheStateWasBehind",
		alone: true,
	},
	{
		name: "a group commit is not fenced when one of its callers leaves",
		edits: []edit{{
			file: "internal/kv/session/shared.go",
			old:  "index >= 0 {",
			new:  "index < -1 {",
		}},
		says:  `and the next write`,
		of:    "internal/kv/session",
		test:  "TestSharedWriteOvertakesNothing",
		alone: true,
	},
	{
		name: "a refused retry is reported as not applied",
		edits: []edit{{
			file: "internal/kv/session/group.go",
			old:  "errors.Is(err, errs.ErrNoSpace)) && !isResend:",
			new:  "errors.Is(err, errs.ErrNoSpace)) && g != nil:",
		}},
		says:  `want ErrUnknownOutcome`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestRefusedRetryHasAnUnknownOutcome",
		alone: true,
	},
	{
		name: "a repair takes a state that ends before the log",
		edits: []edit{{
			file: "internal/node/repair/repair.go",
			old:  "	if !covers(r.extend(m).Index, first, last, r.reached) {",
			new:  "	if false && !covers(r.extend(m).Index, first, last, r.reached) {",
		}},
		says:  `the log begins after that`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestSourceBehindTheLogIsNotUsed",
		alone: true,
	},
	{
		name: "a repair skips uncommitted no-ops",
		edits: []edit{{
			file: "internal/node/snapshot/fetch.go",
			old:  " || h.NextTerms[missing] != first.Term {",
			new:  " {",
		}},
		says:  `another leader's entry: the copy is at`,
		of:    "internal/node/snapshot",
		test:  "TestCopySkipsOnlyCommittedNoOps",
		alone: true,
	},
	{
		name: "connections of silent clients stay open",
		edits: []edit{{
			file: "internal/rpc/endpoint.go",
			old:  "	cfg.IdleTimeout = e.config.IdleTimeout\n",
			new:  "",
		}},
		says: `on which nothing happens`,
		only: "never end|silent",
	},
	{
		name: "a node waits for its logger",
		edits: []edit{{
			file: "internal/base/logutil/handler.go",
			old:  "func (h *AsyncHandler) Handle(ctx context.Context, r slog.Record) error {\n",
			new:  "func (h *AsyncHandler) Handle(ctx context.Context, r slog.Record) error {\n	_ = h.to.Handle(ctx, r)\n",
		}},
		says: `had no answer for`,
		only: "nobody reads a log",
	},
	{
		name: "reads need no right",
		edits: []edit{{
			file: "internal/statemachine/permissions.go",
			old:  "	err = m.permissions.read(c, access.Key(access.Read, key), func() (err error) {\n",
			new:  "	err = m.permissions.read(c, access.Any, func() (err error) {\n",
		}},
		says: `intruders: .*get is answered`,
		test: "TestAllFaultsWithTLS",
	},
	{
		name: "who may create a key may overwrite it",
		edits: []edit{{
			file: "internal/statemachine/access/access.go",
			old:  "op.Kind == command.OpPut && created[string(op.Key)]:",
			new:  "op.Kind == command.OpPut:",
		}},
		says:  `one of two puts: <nil>`,
		of:    "internal/testing/clustertest/access",
		test:  "TestRightToCreate",
		alone: true,
	},
	{
		name: "a new member gives a right that earlier ones refuse",
		edits: []edit{{
			file: "internal/statemachine/permissions.go",
			old:  "if decoded[i].Right == access.Create && b.level < command.LevelCreate {",
			new:  "if false {",
		}},
		says:  `given below its level`,
		of:    "internal/statemachine",
		test:  "TestRightToCreateNeedsLevel",
		alone: true,
	},
	{
		name: "a client's certificate is taken for a member's",
		edits: []edit{{
			file: "internal/node/server/caller.go",
			old:  "		if c.CheckMember(addr) == nil {\n",
			new:  "		if addr != \"\" {\n",
		}},
		says: `intruders: .* is answered`,
		test: "TestAllFaultsWithTLS",
	},
	{
		name: "a write is said to be at members that have not answered",
		edits: []edit{{
			file: "internal/node/replica/commitlevel.go",
			old:  "r.WaitAppliedAt(ctx, peer, r.state.Applied())",
			new:  "r.WaitAppliedAt(ctx, peer, 0)",
		}},
		says: `is said to be at all voters`,
		test: "TestPlacementUnderFaults",
	},
	{
		name: "conditions do not see later writes of their keys",
		edits: []edit{{
			file: "internal/statemachine/batch.go",
			old:  "		b.m.versions.wrote(op.Key, keyInfo{Header: h, size: op.PlainSize()})\n",
			new:  "",
		}},
		says: `counters: |sets: |by its receipts|` + lostWrite,
	},
	{
		name: "a lost voter keeps its vote",
		edits: []edit{{
			file: "internal/membership/placement/controller.go",
			old:  "observed.Voter && h.live || stable",
			new:  "observed.Voter || stable",
		}},
		says: `are lost; \d could vote`,
		test: "TestPlacementUnderFaults",
	},
	{
		name: "a lost voter is not exchanged, but only demoted",
		edits: []edit{{
			file: "internal/membership/placement/placement.go",
			old:  "	case len(missing) > 0:\n",
			new:  "	case len(missing) > 0 && len(voters) >= len(wanted):\n",
		}},
		says: `are lost; \d could vote|there are \d voters, and 5 are wanted`,
		test: "TestPlacementUnderFaults",
	},
	{
		name: "a client connects to nodes that know no cluster yet",
		edits: []edit{{
			file: "internal/rpc/handshake.go",
			old:  "	case expected.IsZero() || expected == reported:\n",
			new:  "	case expected.IsZero() || expected == reported || reported.IsZero():\n",
		}},
		says: `a client takes another cluster for its own`,
		test: "TestOperatorMistakes",
	},
	{
		name: "weakened nodes leave the cluster without a leader",
		edits: []edit{{
			file: "node_leadership.go",
			old:  "\tweakenedElectionDelay = 4\n",
			new:  "\tweakenedElectionDelay = 1_000_000\n",
		}},
		says: `no leader`,
		test: "TestOperatorMistakes",
	},
	{
		name: "a restored node serves beside the cluster that has its address",
		edits: []edit{{
			file: "internal/membership/onlymember.go",
			old:  "	if !m.config.Directory.Identity().Untried {\n",
			new:  "	if m != nil {\n",
		}},
		says:  `it takes writes beside the cluster`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestRestoreBesideRunningCluster",
		alone: true,
	},
	{
		name: "a new client gives up on a node that is silent for a moment",
		edits: []edit{{
			file: "internal/client/connect.go",
			old:  "rpc.NotListening(err) || rpc.Unresponsive(err)",
			new:  "rpc.NotListening(err)",
		}},
		says:  `dial: unreachable`,
		of:    "internal/testing/clustertest/client",
		test:  "TestDialWaitsForSilentNode",
		alone: true,
	},
	{
		name: "a look-up of a host name ends with the attempt to connect",
		edits: []edit{{
			file: "internal/rpc/dnscache/dnscache.go",
			old:  "context.WithTimeout(context.Background(), lookupTimeout)",
			new:  "context.WithTimeout(context.Background(), 2*time.Second)",
		}},
		says:  `after \S+ and \d look-ups`,
		of:    "internal/rpc/dnscache",
		test:  "TestLateAnswer",
		alone: true,
	},
	{
		name: "a node that no other machine can reach does not say so",
		edits: []edit{{
			file: "network.go",
			old:  "if !ok || !tcp.IP.IsLoopback() ||",
			new:  "if !ok || tcp.IP.IsLoopback() ||",
		}},
		says:  `warned: false, want true`,
		of:    "internal/testing/clustertest/network",
		test:  "TestWarningOfNameOnLoopback",
		alone: true,
	},
	{
		name: "a change of the leader takes nodes out of service",
		edits: []edit{{
			file: "node_ready.go",
			old:  "time.Since(r.changingSince) < sched.Extend(r.grace)",
			new:  "time.Since(r.changingSince) < 0",
		}},
		says:  `was not ready`,
		of:    "internal/testing/clustertest/life",
		test:  "TestReadyWhileLeaderChangesHands",
		alone: true,
	},
	{
		name: "a leader to which nobody can connect stays",
		edits: []edit{{
			file: "internal/node/admin/inbound.go",
			old:  "now.Sub(w.blockedSince) >= stepDownAfter",
			new:  "now.Sub(w.blockedSince) >= time.Hour",
		}},
		says:  `put on node`,
		of:    "internal/testing/clustertest/network",
		test:  "TestUnreachedLeaderGivesWay",
		alone: true,
	},
	{
		name: "a leader gives way to a node that has no majority",
		edits: []edit{{
			file: "internal/node/admin/inbound.go",
			old:  "	largestGroup := voters / 2\n",
			new:  "	largestGroup := 0\n",
		}, {
			file: "internal/node/admin/inbound.go",
			old:  "	if len(blocked) <= voters/2 {\n",
			new:  "	if len(blocked) == 0 {\n",
		}},
		says:  `not ready: |new leader: |put on node`,
		of:    "internal/testing/clustertest/network",
		test:  "TestUnreachedLeaderStaysWithoutSuccessor",
		alone: true,
	},
	{
		name: "a voter that cannot connect to the leader is not admitted",
		edits: []edit{{
			file: "internal/membership/admit.go",
			old:  "errors.Is(err, errs.ErrUnreachable) && offer.Process == self",
			new:  "errors.Is(err, errs.ErrUnreachable) && false && offer.Process == self",
		}},
		says:  `skiff: put on`,
		of:    "internal/testing/clustertest/network",
		test:  "TestUnreachedLeaderAdmitsLostVoter",
		alone: true,
	},
	{
		name: "a member that lacks the cluster's ID is taken for one of another cluster",
		edits: []edit{{
			file: "internal/membership/clusters.go",
			old:  "	if other.IsZero() && slices.Contains(",
			new:  "	if !other.IsZero() && slices.Contains(",
		}},
		says:  `two clusters have this address`,
		of:    "internal/testing/clustertest/network",
		test:  "TestFirstStartWithUnreachedNode",
		alone: true,
	},
	{
		name: "a node that comes back deposes the leader of a majority that has gone on without it",
		edits: []edit{{
			file: "internal/consensus/returning.go",
			old:  "	if !ok || r.Term >= t.member.Term() {\n",
			new:  "	if !ok || r.Term > 0 {\n",
		}},
		says:  `has deposed the leader`,
		test:  "TestThirdReturnsToTwoOlderCopies",
		alone: true,
	},
	{
		name: "a heartbeat lowers the term in memory",
		edits: []edit{{
			file: "internal/consensus/termstore.go",
			old:  "value > s.term()",
			new:  "false",
		}},
		says:  `the term has fallen`,
		of:    "internal/consensus",
		test:  "TestTermInMemoryNeverFalls",
		alone: true,
	},
}
