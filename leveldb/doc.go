// Package leveldb is a drop-in replacement for goleveldb that can replicate its databases with
// Raft. A program switches by changing one import:
//
//	import "github.com/skiffdb/skiff/leveldb" // was "github.com/syndtr/goleveldb/leveldb"
//
// All names, methods and errors are goleveldb's, and other packages of goleveldb, such as opt and
// util, are used as before.
//
// Without further configuration, a database is a local goleveldb, with the same code and the same
// files. To switch back, revert the import. After [Configure], or its shorthand
// [ReplicateFromEnv], [OpenFile] returns a handle on a cluster of several machines. If one machine
// has an existing goleveldb at the path, its data is migrated into the cluster. For failover, a
// program also calls [WaitActive] first, and exits on [Lost]. docs/leveldb.md describes the
// migration from one machine to three, and what differs in a cluster.
//
// # The version of goleveldb
//
// Importing this package raises a program's goleveldb to v1.0.1-0.20220721030215-126854af5e6d. With
// a replace directive, the oldest version known to build is v1.0.1-0.20220614013038-64ee5596c38a.
//
// Two options of a local database differ, to avoid bugs in goleveldb. BlockCacheEvictRemoved is
// always true. MaxManifestFileSize is math.MaxInt64 unless it is set, so the manifest grows until
// the database is reopened for writing.
package leveldb
