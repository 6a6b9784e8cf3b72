// Package readmodel is a bounded model of the read protocol: ReadIndex, vouched reads and lease
// reads. Its tests check it by breadth-first search of all reachable states, as TLC does for TLA+.
// The model shares no code with Skiff. If you change internal/consensus/readindex.go, vouch.go,
// binding.go or stickiness.go, change the model too.
//
// # Invariants
//
//   - A read index is at least the index of every entry that was committed before the read began.
//   - A read index is at least the applied index in the request. Otherwise a healthy follower would
//     stop as diverged.
//   - Committed entries never differ. This checks the model's own Raft.
//
// # Abstractions
//
// Every entry counts as a write that is acknowledged when its leader commits it. There is one read.
// Each load that the code makes during that read is a step, and any action can happen between two
// steps.
//
// There are no message queues. Instead, a node may at any time accept any prefix of the log of any
// past or present leader whose term is not below its own. A leader may count a vote or a reply
// arbitrarily late. That covers loss, delay, duplication and reordering.
//
// In configurations without leases, any voter may campaign at any time, and any leader may step
// down. That includes leadership transfers, and needs neither clocks, pre-votes nor stickiness. Any
// node may receive entries, so removal and demotion are the same action.
//
// # Bounds and omissions
//
// A configuration has at most four nodes, three terms, two membership changes and seven log
// entries. States are stored as 64-bit hashes, so a collision could hide a state. With a million
// states, the probability is 3e-8.
//
// The model assumes that:
//   - each term has one candidate, because losers only raise terms;
//   - terms never fall, which consensus.termStore ensures;
//   - a lease expires before the follower's stickiness does, so clocks run at similar rates.
//
// It omits snapshots, rolled-back disks, and a replaced process that does anything but vouch. It
// also omits the conditions that only refuse more reads: those of Transport.Follows on admission,
// completeness and stickiness, and those of member.MayLead on a stalled or suspended leader.
//
// # Running it
//
// A plain go test checks one tiny configuration. SKIFF_TEST_DEEP=1 adds the searches below a
// million states, and -readmodel.large adds the rest. With -v, the tests print each counterexample.
package readmodel
