package faults_test

// featureBugs break the features built on the Raft log: watches, leases, locks, and replication
// between sites.
var featureBugs = []bug{
	{
		name: "a watch skips a commit when it goes on",
		edits: []edit{{
			file: "internal/kv/feed/watcher.go",
			old:  "return &Watcher{feed: f, ranges: ranges, nextIndex: after + 1,",
			new:  "return &Watcher{feed: f, ranges: ranges, nextIndex: after + 2,",
		}},
		says: wrongWatch,
	},
	{
		name: "a watch calls older values current",
		edits: []edit{{
			file: "internal/kv/feed/watcher.go",
			old:  "todo.notifyProgress = timedOut && todo.index >= minProgress",
			new:  "todo.notifyProgress = timedOut",
		}},
		says:  `but it has to reach`,
		of:    "internal/kv/feed",
		test:  "TestProgressNotificationsCostNoReads",
		alone: true,
	},
	{
		name: "a watch divides a commit",
		edits: []edit{{
			file: "internal/kv/feed/commit.go",
			old:  "	return part\n",
			new:  "	part.Changes = part.Changes[:min(1, len(part.Changes))]\n	return part\n",
		}},
		says: wrongWatch,
	},
	{
		name: "a watch shows writes that were rejected",
		edits: []edit{{
			file: "internal/statemachine/effects.go",
			old:  "		return dropPositions(writes, data)\n",
			new:  "		_ = data\n		return nil\n",
		}},
		says: wrongWatch,
	},
	{
		name: "a watch goes on in another history",
		edits: []edit{{
			file: "internal/node/database/history.go",
			old:  "	if clusterHash != 0 && clusterHash != position.Hash {\n",
			new:  "	if false {\n",
		}},
		says: `a watch after .* begins with`,
		test: "TestFollowersOfClusterWithOlderDisks",
	},
	{
		name: "a link writes its position before it has copied the changes",
		edits: []edit{{
			file: "link/follow.go",
			old:  "		source.addRetries(changes)\n",
			new: "		if len(commits) > 0 {\n" +
				"			_ = l.advance(ctx, source, positionOf(commits[len(commits)-1]), true, 0)\n" +
				"			time.Sleep(300 * time.Millisecond)\n" +
				"		}\n" +
				"		source.addRetries(changes)\n",
		}},
		says: `differ|and the last write was`,
		test: "TestLinksUnderFaults",
		late: true,
	},
	{
		name: "after a conflict a link keeps any value",
		edits: []edit{{
			file: "link/state.go",
			old:  "	case r.Time != other.Time:\n",
			new:  "	case false:\n",
		}},
		says: `was written later`,
		test: "TestLinksUnderFaults",
		late: true,
	},
	{
		name: "a link takes new keys for deleted ones",
		edits: []edit{{
			file: "link/stored.go",
			old:  "knowledge[c.id].with(c.id, stored.snapshotVersion)",
			new: "knowledge[c.id].with(c.id, stored.snapshotVersion)\n" +
				"		for siteID := range stored.mergedWrites {\n" +
				"			stored.mergedWrites[siteID] = 1 << 62\n" +
				"		}",
		}},
		says: `and the last write was`,
		test: "TestLinksUnderFaults",
		late: true,
	},
	{
		name: "a link says that a cluster has what it refuses",
		edits: []edit{{
			file: "link/knowledge.go",
			old:  "	if hasRefusals || merged.Version < knowledgeVersion {",
			new:  "	if merged.Version < knowledgeVersion {",
		}},
		says: `and the last write was`,
		test: "TestLinksUnderFaults",
		late: true,
	},
	{
		name: "a link's cursor passes a key that the other cluster has not merged",
		edits: []edit{{
			file: "link/waiting.go",
			old:  "			merged = entry.positionBefore\n",
			new:  "			continue\n",
		}},
		says:  `the invariant is broken`,
		of:    "link",
		test:  "TestRandomHistories",
		alone: true,
	},
	{
		name: "a link does not write the result of a merge back",
		edits: []edit{{
			file: "link/exchange.go",
			old:  "			err = e.store(ctx, e.source, &src, merged, true /* peerHasIt */)\n",
			new:  "			_ = merged\n",
		}},
		says:  `the clusters differ|the invariant is broken`,
		of:    "link",
		test:  "TestRandomHistories",
		alone: true,
	},
	{
		name: "a link's waiting write hides a rollback",
		edits: []edit{{
			file: "link/rollback.go",
			old:  "	if oldVersion >= countersVersion {",
			new:  "	if true {",
		}},
		says:  `cluster . has map`,
		of:    "link",
		test:  "TestRollbackThatKeepsTheKnowledge",
		alone: true,
	},
	{
		name: "a tombstone expires although the knowledge lacks its writes",
		edits: []edit{{
			file: "link/tombstones.go",
			old:  " || !knowledge.includes(c.id, rec.Writes) {",
			new:  " {",
		}},
		says:  `tombstones_test.go`,
		of:    "link",
		test:  "TestTombstoneOutlivesItsAge",
		alone: true,
	},
	{
		name: "the expiry of a link's copy deletes the original",
		edits: []edit{{
			file: "link/lifetime.go",
			old:  "	if !isOriginal || !other.Expired ||",
			new:  "	if true || !isOriginal || !other.Expired ||",
		}},
		says:  `expiry_test.go`,
		of:    "link",
		test:  "TestExpiredCopyDeletesNoOriginal",
		alone: true,
	},
	{
		name: "a mirror writes its position before the data",
		edits: []edit{{
			file: "mirror/follow.go",
			old:  "	if err := m.save(ctx, data, next, lowPriority); err != nil {\n",
			new: "	if err := m.save(ctx, nil, next, lowPriority); err != nil {\n" +
				"		return err\n" +
				"	}\n" +
				"	time.Sleep(10 * time.Millisecond) // until the data is on its way\n" +
				"	if err := m.target.write(ctx, data, &m.record); err != nil {\n",
		}},
		says: `the copy is not the source|the copy differs`,
		test: "TestMirrorUnderFaults",
	},
	{
		name: "a mirror divides a commit",
		edits: []edit{{
			file: "mirror/follow.go",
			old:  "				data = append(data, op)\n",
			new: "				if data = append(data, op); len(data) == 3 {\n" +
				"					_ = m.target.write(ctx, data, &m.record)\n" +
				"					data = nil\n" +
				"				}\n",
		}},
		says: `the copy is not the source`,
		test: "TestMirrorUnderFaults",
	},
	{
		name: "a mirror keeps what was deleted while it lacked the history",
		edits: []edit{{
			file: "mirror/compare.go",
			old:  "			if err := do(operation{key: bytes.Clone(targetIt.Key()), deletes: true}); err != nil {\n",
			new:  "			if err := targetIt.Error(); err != nil {\n",
		}},
		// Without the deletes, an empty source seems equal to the copy, and is not refused.
		says: `the copy is not the source|the copy differs|an empty source has`,
		test: "TestMirrorUnderFaults",
	},
	{
		name: "copies of an outbox do not look at each other's position",
		edits: []edit{{
			file: "outbox/position.go",
			old:  "Also(&positionBatch, skiff.IfVersion(key, p.version))",
			new:  "Also(&positionBatch)",
		}},
		says: `comes after number`,
		of:   "outbox",
		test: "TestOutboxesUnderFaults",
		late: true,
	},
	{
		name: "an outbox that was put back goes on with its old name",
		edits: []edit{{
			file: "outbox/spool.go",
			old:  "	if err == nil {\n		err = s.beginPart(s.stored.Last+1",
			new:  "	if err == nil && len(s.parts) == 0 {\n		err = s.beginPart(s.stored.Last+1",
		}},
		says: `have never arrived|comes after number`,
		of:   "outbox",
		test: "TestOutboxesUnderFaults",
		late: true,
	},
	{
		name: "an event is acknowledged before it is on the disk",
		edits: []edit{{
			file: "outbox/queue.go",
			old:  "db.Write(batch, &opt.WriteOptions{Sync: true})",
			new:  "db.Write(batch, &opt.WriteOptions{Sync: false})",
		}},
		says: `have never arrived`,
		of:   "outbox",
		test: "TestOutboxesUnderFaults",
		late: true,
	},
	{
		name: "a new leader lets all leases end at once",
		edits: []edit{{
			file: "internal/kv/lease/term.go",
			old:  "since: now, left: r.left,",
			new:  "since: now.Add(-r.left), left: r.left,",
		}},
		says: earlyEnd,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "the holder of a lock relies on it for too long",
		edits: []edit{{
			file: "db_lease.go",
			old:  "return sent.Add(l.ttl - l.ttl/10)",
			new:  "return sent.Add(l.ttl + l.ttl)",
		}},
		says: earlyEnd,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "a browser that connects again misses what was between",
		edits: []edit{{
			file: "web/watch.go",
			old:  "reached: skiff.Cursor(cursor)",
			new:  `reached: ""`,
		}},
		says: `http: watcher .* has everything|http: .* keys, and there are`,
		late: true,
	},
	{
		name: "who has lost a lock can still write",
		edits: []edit{{
			file: "lock/lock.go",
			old:  "hooks.InKeySpace(l.queue, skiff.IfVersion(l.key, l.token))",
			new:  "l.queue.Also(nil)",
		}},
		says: `a write with token`,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "a machine that has lost the database can still write",
		edits: []edit{{
			file: "leveldb/active.go",
			old:  "	m.DB = m.While(activeLock.Condition())\n",
			new:  "",
		}},
		says:  `the error is <nil>`,
		of:    "leveldb",
		test:  "TestRefusedWrite",
		alone: true,
	},
	{
		name: "a machine does not notice that it has lost the database",
		edits: []edit{{
			file: "leveldb/active.go",
			old:  "context.AfterFunc(activeLock.Context(), func",
			new:  "context.AfterFunc(context.Background(), func",
		}},
		says:  `the machine has noticed|before the loss`,
		of:    "leveldb",
		test:  "TestLoss",
		alone: true,
	},
	{
		name: "the active machine's calls time out",
		edits: []edit{{
			file: "leveldb/active.go",
			old:  "\tm.DB = m.WithContext(a.ctx)\n",
			new:  "",
		}},
		says:  `want it to wait and succeed`,
		of:    "leveldb",
		test:  "TestCallsWaitThroughOutage",
		alone: true,
	},
	{
		name: "calls fail before the program has exited",
		edits: []edit{{
			file: "leveldb/active.go",
			old:  "\t\ttime.Sleep(exitGrace)\n",
			new:  "",
		}},
		says:  `has failed 0s after Lost`,
		of:    "leveldb",
		test:  "TestNoCallFailsBeforeExit",
		alone: true,
	},
	{
		name: "a read of repairable damage fails",
		edits: []edit{{
			file: "leveldb/activecalls.go",
			old:  "\ta.loseUnlessExpected(a.gate.pass(a.ctx))\n",
			new:  "",
		}},
		says:  `returned before Lost`,
		of:    "leveldb",
		test:  "TestReadOfDamageWaitsForLoss",
		alone: true,
	},
	{
		name: "a passive machine with a hung disk keeps its turn",
		edits: []edit{{
			file: "leveldb/passive.go",
			old:  "if m.awaitStall(ctx, stalls) {",
			new:  "if <-ctx.Done(); false {",
		}},
		says:  `no machine has become active`,
		of:    "leveldb",
		test:  "TestHungPassiveMachineGivesWay",
		alone: true,
	},
	{
		name: "the first failover looks like a first start",
		edits: []edit{{
			file: "leveldb/existence.go",
			old:  "\t\treturn m.markIfHasKeys(ctx)\n",
			new:  "",
		}},
		says:  `the counter is at 1`,
		of:    "leveldb",
		test:  "TestFirstFailoverIsNoFirstStart",
		alone: true,
	},
	{
		name: "a new leader does not know the leases",
		edits: []edit{{
			file: "internal/kv/lease/term.go",
			old:  "eachRecord(s, keyspace.AllLeases(0), add)",
			new:  "eachRecord(s, keyspace.AllLeases(1<<63), add)",
		}},
		says: `is left of a lease|has not ended`,
		of:   "lock",
		test: "TestLocksUnderFaults",
		late: true,
	},
	{
		name: "locks that are taken at the same moment share a token",
		edits: []edit{{
			file: "db_ttl.go",
			old:  "	write.Versioned = true // an",
			new:  "	write.Versioned = false // an",
		}, {
			file: "internal/node/replica/leases.go",
			old:  "			write.Versioned = true\n",
			new:  "			write.Versioned = false\n",
		}},
		says:  `token \d+ comes after`,
		of:    "lock",
		test:  "TestTokensOfManyCallers",
		alone: true,
	},
	{
		name: "copies of a process choose the same lease for their locks",
		edits: []edit{{
			file: "internal/base/dedup/dedup.go",
			old:  "rand.Text(), time.Now().UnixNano())",
			new:  "rand.Text(), time.Time{})",
		}},
		says:  `the second copy gets <nil>`,
		of:    "lock",
		test:  "TestCopiesOfAProcess",
		alone: true,
	},
	{
		name: "a lock has one place more",
		edits: []edit{{
			file: "lock/window.go",
			old:  "if i+1 >= permits {",
			new:  "if i+1 > permits {",
		}},
		says: earlyEnd,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "the leader takes a waiter for the head of its queue",
		edits: []edit{{
			file: "internal/kv/lease/position.go",
			old:  "t.setHead(head{key: p.Head})",
			new:  "t.setHead(head{key: p.Ahead})",
		}},
		says: earlyEnd,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "a waiter that gives up hands the lock over",
		edits: []edit{{
			file: "internal/kv/lease/position.go",
			old:  "if t.hasSuccessor(key) && t.position(key).First {\n\t\tt.setHead(head{key: key})\n",
			new:  "if t.hasSuccessor(key) {\n",
		}},
		says: earlyEnd,
		of:   "lock",
		test: "TestLocksUnderFaults",
	},
	{
		name: "a leader that was deposed confirms a renewal",
		edits: []edit{{
			file: "internal/kv/lease/requests.go",
			old: "func (t *term) timeToLive(ctx context.Context, id uint64) (Lease, error) {\n" +
				"	if err := t.confirmKeeper(ctx); err != nil {\n",
			new: "func (t *term) timeToLive(ctx context.Context, id uint64) (Lease, error) {\n	if err := ctx.Err(); err != nil {\n",
		}},
		says:  `request \d about lease`,
		of:    "internal/kv/lease",
		test:  "TestRenewalNeedsProof",
		alone: true,
	},
	{
		name: "a leader that was deposed ends a lease",
		edits: []edit{{
			file: "internal/kv/lease/revoke.go",
			old:  "	w.Conditions = append(w.Conditions, t.fencingCondition())\n",
			new:  "",
		}},
		says:  `has ended after its renewal`,
		of:    "internal/kv/lease",
		test:  "TestLateEndHasNoEffect",
		alone: true,
	},
	{
		name: "the end of a lease does not notice a renewal",
		edits: []edit{{
			file: "internal/kv/lease/revoke.go",
			old:  "Key: keyspace.Lease(id), Version: recordVersion})\n",
			new:  "Key: keyspace.LeaseUsed(id), Version: usedVersion})\n		_ = recordVersion\n",
		}},
		says:  `the late end of a lease`,
		of:    "internal/kv/lease",
		test:  "TestGivenUpEnd",
		alone: true,
	},
	{
		name: "a renewal is confirmed before the log has it",
		edits: []edit{{
			file: "internal/kv/lease/requests.go",
			old:  "	if l.recordHasFullTTL {\n",
			new:  "	if l != nil {\n",
		}},
		says:  `that is renewed has ended`,
		of:    "internal/kv/lease",
		test:  "TestLeaderChanges",
		alone: true,
	},
	{
		name: "the log does not have what is left of a lease",
		edits: []edit{{
			file: "internal/kv/lease/lease.go",
			old:  "const firstCheckpoint = 2 * maxRenewEvery\n",
			new:  "const firstCheckpoint = MaxTTL\n",
		}},
		says:  `the other one is there: true`,
		of:    "internal/kv/lease",
		test:  "TestLeaderChanges",
		alone: true,
	},
	{
		name: "the end of a lease deletes what others have written",
		edits: []edit{{
			file: "internal/kv/lease/revoke.go",
			old:  "version != 0 && version == it.Version()",
			new:  "version != 0",
		}},
		says:  `keys are left, want the one`,
		of:    "internal/kv/lease",
		test:  "TestManyKeys",
		alone: true,
	},
	{
		name: "a late copy of a call runs again",
		edits: []edit{{
			file: "internal/base/dedup/dedup.go",
			old:  "\tt.newer[id] = result\n",
			new:  "\tt.newer[0] = result\n",
		}},
		says:  `after the calls: `,
		of:    "internal/testing/clustertest/client",
		test:  "TestLateCopyUndoesNothing",
		alone: true,
	},
	{
		name: "a call is forgotten with its connection",
		edits: []edit{{
			file: "internal/node/replica/once.go",
			old:  "context.WithoutCancel(ctx)",
			new:  "ctx",
		}},
		says:  `got the roles`,
		of:    "internal/testing/clustertest/client",
		test:  "TestRetryAfterClosedConnectionUndoesNothing",
		alone: true,
	},
	{
		name: "a voter is demoted just before another one stops",
		edits: []edit{{
			file: "internal/node/admin/successor.go",
			old:  "!r.stopsWithin(minTimeToDemote)",
			new:  "!r.stopsWithin(-time.Hour)",
		}},
		says:  `want promote of node`,
		of:    "internal/testing/clustertest/placement",
		test:  "TestStopThatHasLittleTimeDemotesNobody",
		alone: true,
	},
	{
		name: "the promotion after a demotion waits",
		edits: []edit{{
			file: "internal/node/admin/leave.go",
			old:  "	if demoted {\n",
			new:  "	if demoted && false {\n",
		}},
		says:  `not applied|outcome unknown`,
		of:    "internal/testing/clustertest/placement",
		test:  "TestStopThatIsCanceledAfterCommittedDemotionKeepsTheQuorum",
		alone: true,
	},
	{
		name: "a refused change is forgotten",
		edits: []edit{{
			file: "internal/node/admin/leader.go",
			old:  "return outcome{err: err}, nil",
			new:  "return outcome{}, err",
		}},
		says:  `leads, want node`,
		of:    "internal/testing/clustertest/client",
		test:  "TestLateCopyOfARefusedChangeIsRefused",
		alone: true,
	},
	{
		name: "an old snapshot reads the value cache",
		edits: []edit{{
			file: "internal/storage/view.go",
			old:  "v.store.values.writes.Load() == v.writes",
			new:  "true",
		}},
		says:  `reader \d got version`,
		of:    "internal/storage",
		test:  "TestSnapshotsShareTheValueCache",
		alone: true,
	},
	{
		name: "the old manifest is removed before the new one is current",
		edits: []edit{{
			file: "internal/storage/manifest.go",
			old:  "		err = stor.SetMeta(file.fd)\n",
			new:  "		err = errors.Join(stor.Remove(old.fd), stor.SetMeta(file.fd))\n",
		}},
		says:  `crash after \d+ of`,
		of:    "internal/storage",
		test:  "TestCrashDuringManifestRotation",
		alone: true,
	},
	{
		name: "the summary of a manifest keeps its first sequence number",
		edits: []edit{{
			file: "internal/storage/manifest.go",
			old:  "		case fieldJournal:\n",
			new: "		case fieldSequence:\n" +
				"			if m.summary[key] != nil {\n" +
				"				continue\n" +
				"			}\n" +
				"		case fieldJournal:\n",
		}},
		says:  `crash after \d+ of`,
		of:    "internal/storage",
		test:  "TestCrashDuringManifestRotation",
		alone: true,
	},
	{
		name: "returning voters forget the recovered cluster at a restart",
		edits: []edit{{
			file: "internal/membership/successor.go",
			old:  "strings.Fields(id.SupersededBy)",
			new:  "nil",
		}},
		says:  `of the old cluster accepts a write`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestReturningMajorityYields",
		alone: true,
	},
	{
		name: "returning voters elect a leader before they have asked the members",
		edits: []edit{{
			file: "internal/membership/admission.go",
			old:  " || startsElection(request) && !m.succession.isChecked() {",
			new:  " {",
		}},
		says:  `of the old cluster accepts a write`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestReturningMajorityAwaitsDistantAnswer",
		alone: true,
	},
	{
		name: "a removed machine stops a member that has missed the removal",
		edits: []edit{{
			file: "internal/membership/successor.go",
			old:  "successors = m.withoutRemoved(ctx, successors, asVoters)",
			new:  "_ = asVoters",
		}},
		says:  `want it to serve`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestRemovedMachineStopsNoStaleMember",
		alone: true,
	},
	{
		name: "a drill at a replica's address stops production",
		edits: []edit{{
			file: "internal/membership/successor.go",
			old:  "case wasRecoveredFrom(h, own) &&",
			new:  "case !h.Joined ||",
		}},
		says:  `want it to serve`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestDrillAtReplicaAddressStopsNobody",
		alone: true,
	},
	{
		name: "a recovered copy at a replica's address stops production",
		edits: []edit{{
			file: "internal/membership/successor.go",
			old:  " !hasOtherDirectory(h):",
			new:  " true:",
		}},
		says:  `want it to serve`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestRecoveredCopyAtReplicaAddressStopsNobody",
		alone: true,
	},
	{
		name: "a refused drill serves while production is down",
		edits: []edit{{
			file: "internal/membership/onlymember.go",
			old:  "m.refusedBy = &h",
			new:  "_ = h",
		}},
		says:  `accepts a write`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestRefusedDrillStaysRefused",
		alone: true,
	},
	{
		name: "a superseded voter does not ask its callers",
		edits: []edit{{
			file: "internal/membership/greeting.go",
			old:  "m.recordUnlistedCaller(p.From)",
			new:  "",
		}},
		says:  `recovered or restored from this one`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestVoterWhoseFellowsWereReplacedAsksItsCallers",
		alone: true,
	},
	{
		name: "an empty node at the successor's address frees the old voters",
		edits: []edit{{
			file: "internal/membership/successor.go",
			old:  "case h.Cluster == own:",
			new:  "case h.Cluster.IsZero(), h.Cluster == own:",
		}},
		says:  `of the old cluster accepts a write`,
		of:    "internal/testing/clustertest/recovery",
		test:  "TestEmptiedSuccessorFreesNobody",
		alone: true,
	},
	{
		name: "a client with a token trusts any CA",
		edits: []edit{{
			file: "internal/rpc/secure/token.go",
			old:  "fingerprint(c.RawSubjectPublicKeyInfo) == l.pin",
			new:  "c.IsCA",
		}},
		says:  `a node with another secret`,
		of:    "internal/rpc/secure",
		test:  "TestOnlyAHolderOfTheSecretIsANode",
		alone: true,
	},
	{
		name: "a client certificate from a secret makes a member",
		edits: []edit{{
			file: "internal/rpc/secure/issuer.go",
			old:  "x509.ExtKeyUsageServerAuth",
			new:  "x509.ExtKeyUsageAny",
		}},
		says:  `a node with a client's certificate`,
		of:    "internal/rpc/secure",
		test:  "TestOnlyAHolderOfTheSecretIsANode",
		alone: true,
	},
	{
		name:  "a connection outlives its secret",
		edits: []edit{prepend("internal/rpc/secure/recheck.go", "isTrusted(roots *x509.CertPool) bool {", "roots = p.roots")},
		says:  `the deleted secret can still write`,
		of:    "internal/testing/clustertest/access",
		test:  "TestRotationOfTheSecret",
		alone: true,
	},
}
