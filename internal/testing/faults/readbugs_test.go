package faults_test

// readBugs break the conditions under which vouched, overlapping and lease reads are linearizable.
var readBugs = []bug{
	{
		name: "a follower vouches for an old term",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "if t.member.Term() != term {",
			new:  "if t.member.Term() < term {",
		}},
		says: `it vouches for term`, of: "internal/testing/clustertest/consensus", test: "TestCandidateDoesNotVouch", alone: true,
	},
	{
		name: "a suspended follower vouches",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "t.member.Permit(heartbeat) != nil ||",
			new:  "heartbeat == nil ||",
		}},
		says: `not admitted: it vouches`, of: "internal/consensus", test: "TestFollowerStopsVouching", alone: true,
	},
	{
		name: "a follower vouches for an incomplete leader",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  " || t.completeness.check(heartbeat) != nil",
			new:  "",
		}},
		says: `incomplete leader: it vouches`, of: "internal/consensus", test: "TestFollowerStopsVouching", alone: true,
	},
	{
		name: "a leader accepts a vouch before it is ready",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "ready, err := r.Term(); err != nil || ready != term",
			new:  "r.CurrentTerm() != term",
		}},
		says: `not ready: the vouch is accepted`, of: "internal/consensus", test: "TestLeaderRefusesVouch", alone: true,
	},
	{
		name: "a deposed leader accepts a vouch",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "member{r}.MayLead(term) == nil",
			new:  "true",
		}},
		says: `deposed meanwhile: the vouch is accepted`, of: "internal/consensus", test: "TestLeaderRefusesVouch", alone: true,
	},
	{
		name: "a deposed leader serves a lease read",
		edits: []edit{{
			file: "internal/consensus/readindex.go",
			old:  " && r.leadsIn(term), nil",
			new:  ", nil",
		}},
		says: `deposed during the call has its lease`, of: "internal/consensus", test: "TestLeaseReadChecksTermLast", alone: true,
	},
	{
		name: "a lease counts a request that is not binding",
		edits: []edit{{
			file: "internal/consensus/readindex.go",
			old:  "return a.binding && ",
			new:  "return ",
		}},
		says: `stale lease read`, of: "internal/testing/clustertest/consensus", test: "TestRejectedLeaderServesNoStaleLeaseRead", alone: true,
	},
	{
		name: "a request that is not binding ends an earlier promise",
		edits: []edit{{
			file: "internal/consensus/stickiness.go",
			old:  "\tif binding {",
			new:  "\ts.boundAt = time.Time{}\n\tif binding {",
		}},
		says: `not linearizable`, test: "TestRejectedLeaders/lease_reads_true",
	},
	{
		name: "a probe connection never becomes binding",
		edits: []edit{{
			file: "internal/consensus/probeconn.go",
			old:  " || c.sent.binding != heartbeat.binding",
			new:  "",
		}},
		says: `stale lease read`, of: "internal/testing/clustertest/consensus", test: "TestRejectedLeaderServesNoStaleLeaseRead", alone: true,
	},
	{
		name: "a vouch needs no majority",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "agree > len(voters)/2",
			new:  "agree >= len(voters)/2",
		}},
		says: `a minority has confirmed`, of: "internal/testing/clustertest/consensus", test: "TestVouchingNeedsAMajority", alone: true,
	},
	{
		name: "a replaced process vouches",
		edits: []edit{{
			file: "internal/node/replica/vouch.go",
			old:  "Replaced(v.follower, process)",
			new:  "Replaced(\"\", process)",
		}},
		says: `the old process has confirmed`, of: "internal/testing/clustertest/consensus", test: "TestReplacedProcessCannotVouch", alone: true,
	},
	{
		name: "a vouch counts as a heartbeat",
		edits: []edit{{
			file: "internal/consensus/vouch.go",
			old:  "\tindex, err := r.last",
			new:  "\tr.Transport.Acks.record(raft.ServerID(follower), r.Transport.Acks.begin(term))\n\tindex, err := r.last",
		}},
		says: `another value may have been acknowledged`, of: "internal/testing/clustertest/consensus", test: "TestVouchServesOnlyItsOwnReads", alone: true,
	},
	{
		name: "a vouch reads the applied index after the term",
		edits: []edit{{
			file: "internal/node/replica/vouch.go",
			old:  "v.term, v.identity = term, self.Identity",
			new:  "v.term, v.identity, v.applied = term, self.Identity, s.applied()",
		}},
		says: `the vouch is`, of: "internal/node/replica", test: "TestVouchReadsTermLast", alone: true,
	},
	{
		name: "a follower keeps vouching to an older version",
		edits: []edit{{
			file: "internal/node/replica/vouch.go",
			old:  "unsupportedIn.Store(v.term)",
			new:  "unsupportedIn.Store(0)",
		}},
		says: `refused vouches`, of: "internal/testing/clustertest/consensus", test: "TestLeaderWithoutVouchedReads", alone: true,
	},
	{
		name: "a read joins a round that has begun",
		edits: []edit{{
			file: "internal/base/syncutil/coalesce.go",
			old:  "\tlastStart   time.Time",
			new:  "\tbegun *call[T]\n\tlastStart time.Time",
		}, {
			file: "internal/base/syncutil/coalesce.go",
			old:  "\treturn c, s.lastStart\n",
			new:  "\ts.begun = c\n\treturn c, s.lastStart\n",
		}, {
			file: "internal/base/syncutil/coalesce.go",
			old:  "\tc := s.next\n",
			new:  "\tc := s.next\n\tif s.running > 1 && time.Since(s.lastStart) < s.fastest/runsPerRun {\n\t\tc = s.begun\n\t}\n",
		}},
		says: `a stale read`, of: "internal/testing/clustertest/consensus", test: "TestReadJoinsNoRequestInFlight", alone: true,
	},
	{
		name: "a pipelined heartbeat confirms a later round",
		edits: []edit{{
			file: "internal/consensus/probestream.go",
			old:  "Acks.record(s.to.id, heartbeat)",
			new:  "Acks.record(s.to.id, s.t.Acks.begin(s.to.term))",
		}},
		says: `is confirmed: true`, of: "internal/consensus", test: "TestOverlappingProbes", alone: true,
	},
	{
		name: "a put leaves the old value in the cache",
		edits: []edit{{
			file: "internal/storage/valuecache.go",
			old:  "func (c *valueCache) Put(key, _ []byte) { c.Delete(key) }",
			new:  "func (c *valueCache) Put(_, _ []byte) {}",
		}},
		says: `views: .* want|counter is at|` + lostWrite,
	},
}
