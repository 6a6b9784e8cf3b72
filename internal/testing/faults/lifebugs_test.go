package faults_test

// lifeBugs break what a cluster needs over its life: changes of members and permissions, the upkeep
// of the state store, recovery, and credentials.
var lifeBugs = []bug{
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
		name: "a connection outlives its secret",
		edits: []edit{
			prepend("internal/rpc/secure/recheck.go", "isTrusted(roots *x509.CertPool) bool {", "roots = p.roots"),
		},
		says:  `the deleted secret can still write`,
		of:    "internal/testing/clustertest/access",
		test:  "TestRotationOfTheSecret",
		alone: true,
	},
}
