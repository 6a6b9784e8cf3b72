// Package skiff is an embedded key-value store, replicated by Raft, with goleveldb's API.
//
// A program needs [New], [Node.Start], [Node.WaitReady] and [Node.DB]:
//
//	node, err := skiff.New("10.0.0.1:9490", skiff.Options{
//		Dir:   "data",
//		Peers: []string{"10.0.0.1:9490", "10.0.0.2:9490", "10.0.0.3:9490"}, // the same on each node
//		TLS:   &skiff.TLS{SecretFile: "cluster.secret"}, // from "skiff secret"; the same on each node
//	})
//	err = node.Start(ctx) // loads the data and starts listening
//	defer node.Stop(context.Background()) // not ctx: once that is done, Stop skips the handover
//	err = node.WaitReady(ctx) // the cluster has quorum
//	db := node.DB()
//	err = db.Put([]byte("k"), []byte("v"), nil)
//	value, err := db.Get([]byte("k"), nil)
//
// Every node holds the whole database in a goleveldb on its own disk, and serves reads and writes.
// [Dial] returns the same [DB] to a client, a process that is not a member. All other options have
// defaults that suit most services. In production, use [Node.Run] instead of Start and Stop; see
// [Embedding]. The [manual] has a page for each task.
//
// # Features
//
//   - Reads: [DB.Get], [DB.Has], [DB.NewIterator], [DB.GetSnapshot].
//   - Writes: [DB.Put], [DB.Delete], [DB.DeleteRange], [DB.Append], and [DB.Write] for an atomic batch.
//   - Transactions: [DB.Update] retries on a conflict; [DB.View] only reads.
//   - Compare-and-swap: [DB.PutIfAbsent], [DB.CompareAndSwap], [DB.WriteIf].
//   - Change feed: [DB.Watch].
//   - Expiry: [DB.WithTTL], [DB.KeepTTL], and [DB.NewLease] for keys that live as long as a process.
//     An [Expiry] says when a key ends.
//   - Commit levels, which make a write wait for more members than a majority: [DB.WithCommit].
//   - Automatic choice of the voters and the leader across zones and regions: [Placement].
//   - Membership: [Node.Join], [Node.Leave]. [Node.Weaken] keeps a node from leading for a while.
//   - Backups: [Cluster.Backup]. Tools for a stopped node: [Check], [Recover], [Relocate].
//   - Mutual TLS and role-based access control: [TLS], [Cluster.Grant].
//   - Several Raft groups on one port: [NewNetwork].
//   - Monitoring: [Node.Subscribe], [Node.Stats].
//
// # Guarantees
//
// A write that returned nil is on disk at a majority. Reads and writes are linearizable on every
// node; [DB.WithConsistency] chooses weaker reads. Transactions are serializable. A write is applied
// at most once. [Guarantees] has the details and the limits.
//
// A failed write reports whether it was applied. Its error matches [ErrNotApplied], [ErrRejected],
// [ErrUnknownOutcome] or, only with [DB.WithCommit], [ErrNotEverywhere]. goleveldb's errors, such
// as leveldb.ErrClosed, match none of these, and mean that the write was not applied.
//
// # Ownership of slices
//
// These rules apply to slices, maps, ranges and batches in all of Skiff's packages, also as struct
// fields. Exceptions are documented at their names.
//
//   - Skiff does not modify an argument. The caller may reuse it once the call has returned, even
//     after a timeout.
//   - The caller owns results, including watch events and the fields of errors.
//   - A callback owns its arguments. Skiff does not modify a callback's result, but may keep it, so
//     the callback must not reuse that memory.
//   - As in goleveldb, an iterator's Key and Value are read-only, and valid until its next move.
//
// # Other packages
//
//   - [github.com/skiffdb/skiff/table] stores Go values under typed keys, with atomic updates.
//   - [github.com/skiffdb/skiff/leveldb] replaces goleveldb by changing an import line.
//   - [github.com/skiffdb/skiff/lock] provides locks, semaphores and leader election.
//   - [github.com/skiffdb/skiff/queue] runs jobs that are added in transactions.
//   - [github.com/skiffdb/skiff/bulk] queues the writes of a loop, and commits them in batches.
//   - [github.com/skiffdb/skiff/cache] keeps a range of keys in memory, updated by a watch.
//   - [github.com/skiffdb/skiff/web] serves other languages over HTTP.
//   - [github.com/skiffdb/skiff/mirror] replicates asynchronously to another cluster.
//   - [github.com/skiffdb/skiff/link] provides active-active replication between clusters.
//   - [github.com/skiffdb/skiff/outbox] stores events while offline, and forwards them.
//   - [github.com/skiffdb/skiff/backup] restores backups.
//   - [github.com/skiffdb/skiff/discover] finds nodes by DNS and other sources.
//   - [github.com/skiffdb/skiff/console] is the web UI.
//   - [github.com/skiffdb/skiff/skiffprom] exports Prometheus metrics.
//   - [github.com/skiffdb/skiff/skifftest] runs clusters in tests.
//
// # For authors of add-ons
//
// Packages such as mirror and link are built on these. Applications rarely need them.
//
//   - Private key spaces: [DB.Extension]. [DB.Also] writes to several of them atomically.
//   - Write protection for replicated prefixes: [DB.Owners].
//   - Scans that return each key's version: [Snapshot.ScanVersioned].
//   - Comparison of replicas by hash: [Snapshot.HashRange], [HashPairs], [RangeHash].
//
// # Types by task
//
//   - Run a node: [Node], [Options], [Storage], [LogStore], [Timing], [Limits], [State].
//   - Connect: [DialOptions], [Network], [NetworkOptions], [Transport], [Discoverer], [TLS], [TLSMode].
//   - Read and write: [DB], [Snapshot], [Tx], [Transaction], [Condition], [Consistency],
//     [CommitLevel], [Token].
//   - Watch: [Commit], [Change], [Cursor], [WatchOption].
//   - Expire keys: [Lease], [Leases], [LeaseStatus].
//   - Administer: [Cluster], [Member], [MemberStatus], [JoinOption], [LeaveOption],
//     [Placement], [PlacementPlan], [Role], [Rights], [Checksum].
//   - Back up and repair: [BackupReport], [CheckReport], [Problem], [RecoverReport], [RelocateReport].
//   - Errors: [Error], [OptionError], [LevelError], [CommitError].
//   - Events: [Event], [EventInfo], [EventKind], [Subscription].
//   - Node events: [Started], [Stopped], [Ready], [NotReady], [StateChanged], [NewLeader],
//     [Leading], [Weakened], [Warning], [SlowRequest], [LevelRaised].
//   - Disk events: [DiskLow], [Damaged], [Repairable], [Repaired].
//   - Member events: [Joined], [Left], [Removed], [Promoted], [Demoted], [Readmitted], [Placed],
//     [Connected], [Disconnected], [Reconnecting], [PeerFailed], [RPCLatency].
//   - Raft snapshot events: [SnapshotTaken], [SnapshotReceived], [TransferProgress].
//   - Statistics: [Stats], [ReadStats], [ReadCounts], [WriteStats], [ClientStats], [ViewStats],
//     [OpenViews], [Latency], [Latencies], [Histogram], [RequestTimes], [LatestSlowRequest],
//     [SnapshotTransfer].
//   - Health: [Diagnose], [Verdict], [WriteHealth], [HealthProblem], [ProblemCode].
//
// Names that are easy to confuse:
//
//   - A [Snapshot] is a read-only view of the database. [Node.Snapshot] takes a Raft snapshot, which
//     lets the node truncate its log.
//   - A [Commit] is a set of changes from a watch. A [CommitLevel] sets which members must
//     acknowledge a write.
//   - A [Token] identifies a write with an unknown outcome. An access token authenticates a client.
//   - [Tx] is the transaction of [DB.Update]. [Transaction] has goleveldb's API, for existing code.
//   - [Node.Stats] returns a node's status and metrics. [DB.NodeStats] returns the same for the
//     node that serves a handle, also to a client. [DB.Stats] is goleveldb's method, and reports
//     only on the storage engine.
//   - A [Network] shares one port among groups. A [Transport] opens listeners and connections.
//
// [manual]: https://github.com/skiffdb/skiff/tree/main/docs
// [Embedding]: https://github.com/skiffdb/skiff/blob/main/docs/embedding.md
// [Guarantees]: https://github.com/skiffdb/skiff/blob/main/docs/guarantees.md
package skiff
