package faults_test

// queueBugs make a job run twice, early, never, or in the wrong cluster.
var queueBugs = []bug{
	{
		name: "Done has no condition",
		edits: []edit{{
			file: "queue/queue.go",
			old:  "tx, err := tx.WithDB(j.db.While(skiff.IfPresent([]byte(j.key))))",
			new:  "var err error",
		}},
		says:  `took effect [2-9] times|has committed, although`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "Done outlives the worker's lease",
		edits: []edit{{
			file: "queue/work.go",
			old:  ".While(s.isAlive())",
			new:  "",
		}},
		says:  `Done without a lease`,
		test:  "TestPausedWorkerLosesItsClaim",
		of:    "queue",
		alone: true,
	},
	{
		name: "a claim ignores that the job has moved",
		edits: []edit{{
			file: "queue/session.go",
			old:  "conditions = append(conditions, skiff.IfPresent([]byte(e.key)))\n",
			new:  "",
		}},
		says:  `ran twice|took effect [2-9] times|has committed, although|has [2-9] dead letters`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "a claim does not count the attempt",
		edits: []edit{{
			file: "queue/session.go",
			old:  "h.attempts++",
			new:  "h.attempts = max(h.attempts, 1)",
		}},
		says:  `ran twice`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "jobs are due by the worker's clock",
		edits: []edit{{
			file: "queue/view.go",
			old:  "now, err := v.db.Now(ctx)",
			new:  "now := time.Now()",
		}},
		says:  `ran \S+ early|jobs are left`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "the jobs of a dead worker stay claimed",
		edits: []edit{{
			file: "queue/pick.go",
			old:  "if worker != v.self && v.isAlive(worker) {",
			new:  "if worker != v.self {",
		}},
		says:  `jobs are left`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "a shutdown waits for all jobs",
		edits: []edit{{
			file: "queue/session.go",
			old:  "syncutil.Sleep(ctx, drainTimeout)",
			new:  "syncutil.Sleep(ctx, 100*drainTimeout)",
		}},
		says:  `after its context was`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "an idle worker polls",
		edits: []edit{{
			file: "queue/session.go",
			old:  "timer.Reset(next)",
			new:  "timer.Reset(min(next, time.Second))\nif next > time.Second {\n_, _ = s.db.Has(s.own.key, nil)\n}",
		}},
		says:  `idle workers have made`,
		test:  "TestQueueUnderFaults",
		of:    "queue",
		alone: true,
	},
	{
		name: "a copy of a queue takes it over",
		edits: []edit{{
			file: "queue/owner.go",
			old:  "if own.isForeign() {\n\t\treturn nil, errOtherOwner",
			new:  "if own.isForeign() {\n\t\t_ = w.db.Put(own.key, []byte(own.cluster), nil)",
		}},
		says:  `a second cluster has run [1-9]`,
		test:  "TestCopyWaitsForATakeover",
		of:    "queue",
		alone: true,
	},
	{
		name: "a claim ignores a takeover",
		edits: []edit{{
			file: "queue/session.go",
			old:  "{s.own.condition(), s.isAlive()}",
			new:  "{s.isAlive()}",
		}},
		says:  `the former owner has run`,
		test:  "TestFormerOwnerStops",
		of:    "queue",
		alone: true,
	},
	{
		name: "another cluster's workers count as alive",
		edits: []edit{{
			file: "queue/keys.go",
			old:  "\"worker/\" + cluster + \"/\"",
			new:  "\"worker/\"",
		}},
		says:  `no job has run`,
		test:  "TestCopyWaitsForATakeover",
		of:    "queue",
		alone: true,
	},
}
