// Package membership manages a node's cluster membership, from its first start until its removal.
// It decides which nodes bootstrap a cluster, are admitted, may vote, or must stop.
//
// Each decision is a pure function of known facts: the peers' self-descriptions ([Hello]), the
// cluster's committed state, and this node's data directory. These functions do no I/O and have
// table-driven tests. The surrounding loops collect the facts and act on the decisions.
//
// The rules protect three properties that Raft takes for granted:
//   - One list of initial members yields one cluster; see [DecideBootstrap].
//   - Votes and acknowledged entries are never forgotten. A member whose disk was lost or rolled
//     back takes no part in Raft until it is readmitted.
//   - Only one process runs at a member's address. The most recently admitted process wins.
//
// Rollback detection rests on one invariant: a peer reports to a data directory only a position
// that this directory has durably reached. A node that is behind such a report has therefore lost
// data; see progress.go. TestLegitimateChurn in package skifftest checks the invariant.
// It holds once the directory has stored a term, and the node ignores reports until then. A lagging
// follower may credit an empty directory with the log of a former leader at that address, but the
// directory's first term, that of its admission, is later.
//
// A new node joins a running cluster in these steps. Package admin implements the leader's side.
//
//  1. The node sends a join request to the leader ([Bootstrapper.requestJoin]), or an operator asks
//     a member to add the node.
//  2. The leader adds the node as a nonvoter (admin.Leader.Change), and notifies it
//     ([Bootstrapper.Notice]).
//  3. The node requests admission ([Bootstrapper.seekAdmission]). The leader records the admission
//     in the Raft log, and from then on sends the node entries or a snapshot.
//  4. Once the node has caught up, the leader promotes it to voter, unless it is meant to stay a
//     nonvoter.
//
// [Bootstrapper] implements these steps, and bootstraps new clusters. [RollbackDetector] detects
// lost and rolled-back disks. [Member] holds the membership state that both use.
package membership
