package faults_test

// watchBugs break watches, and what copies data to another cluster: links, mirrors and outboxes.
var watchBugs = []bug{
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
}
