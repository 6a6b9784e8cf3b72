package faults_test

// bootstrapBugs let nodes that have lost their disks bootstrap a second cluster.
var bootstrapBugs = []bug{
	{
		name: "an empty node bootstraps without listening",
		edits: []edit{{
			file: "internal/membership/listed.go",
			old:  "	return heard.Since.Add(m.claimWait())\n",
			new:  "	return heard.Since\n",
		}},
		says:  `has bootstrapped the cluster`,
		test:  "TestWipedInitialMembersDoNotBootstrap",
		of:    "internal/testing/clustertest/membership",
		alone: true,
	},
	{
		name: "a replica without a leader calls no voter",
		edits: []edit{{
			file: "internal/membership/listed.go",
			old:  "		m.config.Network.CallAsMember(ctx, voter)\n",
			new:  "",
		}},
		says:  `has bootstrapped the cluster`,
		test:  "TestWipedInitialMembersDoNotBootstrap",
		of:    "internal/testing/clustertest/membership",
		alone: true,
	},
	{
		name: "a second cluster of one keeps running",
		edits: []edit{{
			file: "internal/membership/listed.go",
			old:  "		if !m.neverGrew() || ",
			new:  "		if true || ",
		}},
		says:  `want ErrPeersDisagree`,
		test:  "TestSecondClusterOfOneStops",
		of:    "internal/testing/clustertest/membership",
		alone: true,
	},
	{
		name: "a port forgets the calls for a group",
		edits: []edit{{
			file: "internal/rpc/port.go",
			old:  "		p.recordCall(preface)\n",
			new:  "",
		}},
		says:  `want ErrPeersDisagree`,
		test:  "TestWipedGroupDoesNotBootstrap",
		of:    "internal/testing/clustertest/groups",
		alone: true,
	},
}
