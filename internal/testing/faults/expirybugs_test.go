package faults_test

const expiryPackage = "internal/testing/clustertest/expiry"

// expiryBugs make keys expire early, or never.
var expiryBugs = []bug{
	{
		name: "a rewrite makes an expiring key permanent",
		edits: []edit{{
			file: "internal/statemachine/expiry.go",
			old:  "info, err := b.info(op.Key); err != nil || info.Lease != 0 {",
			new:  "_, err := b.info(op.Key); err != nil {",
		}},
		says: `was rewritten without a choice`,
		test: "TestExpiriesWithWrongClocks",
	},
	{
		name: "the end of a lease misses the keys that have kept it",
		edits: []edit{{
			file: "internal/kv/lease/revoke.go",
			old:  "case header.Lease == id:",
			new:  "case false:",
		}},
		says: `has outlived its TTL`,
		test: "TestExpiriesWithWrongClocks",
		late: true,
	},
	{
		name: "KeepTTL revives an absent key",
		edits: []edit{{
			file: "internal/statemachine/expiry.go",
			old:  "		if err != nil || info.Version == 0 {",
			new:  "		if err != nil {",
		}},
		says:  `batch: got <nil>`,
		of:    expiryPackage,
		test:  "TestKeepTTLRefusesAbsentKeys",
		alone: true,
	},
	{
		name: "a deadline is by the caller's clock",
		edits: []edit{{
			file: "internal/kv/lease/pool.go",
			old:  "	return l.time + elapsed.Microseconds()",
			new:  "	return moment.UnixMicro()",
		}},
		says:  `got the deadline`,
		of:    expiryPackage,
		test:  "TestWrongClockOfTheCaller",
		alone: true,
	},
	{
		name: "a release ends a key that was written again",
		edits: []edit{{
			file: "internal/statemachine/expiry.go",
			old:  "err != nil || leaseVersion != 0 {",
			new:  "err != nil || leaseVersion == 1 {",
		}},
		says:  `the target has`,
		of:    "mirror",
		test:  "TestInterruptedPromotion",
		alone: true,
	},
	{
		name: "a mirror's comparison ignores expiries",
		edits: []edit{{
			file: "mirror/repair.go",
			old:  "expiries:    allExpiries,",
			new:  "expiries:    ignoreExpiries,",
		}},
		says:  `the copy has`,
		of:    "mirror",
		test:  "TestExpiriesAgainstAModel",
		alone: true,
	},
	{
		name: "a mirror drops the TTL that a write has kept",
		edits: []edit{{
			file: "mirror/batch.go",
			old:  "if _, seen := expiries[key]; !seen || op.expiry != skiff.ExpiryKept {",
			new:  "if op.expiry != skiff.ExpiryKept {",
		}},
		says:  `the copy has`,
		of:    "mirror",
		test:  "TestExpiriesAgainstAModel",
		alone: true,
	},
}
