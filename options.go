package skiff

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/sockets"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// LogStore is the on-disk format of the Raft log.
type LogStore string

const (
	// LogStoreWAL stores the log in segment files (raft-wal). It is the default for new data
	// directories, since it writes less per entry.
	LogStoreWAL LogStore = "wal"
	// LogStoreBolt stores the log in a bbolt database (raft-boltdb/v2).
	LogStoreBolt LogStore = "bolt"
)

// Options configures a [Node]. Dir (or InMemory) is required. A cluster of more than one node also
// needs Peers or Join. The zero value of every other field selects its default. Rarely needed
// options are grouped in [Timing], [Limits] and [Storage].
//
// Peers must be the same on all initial members, and InactivityTimeout should be the same on all
// nodes. All other options can differ between members, and can be changed in a rolling restart.
type Options struct {
	// Dir is the data directory. It is created if it is missing, and locked while the node runs.
	// After the first start, it is bound to one address, one cluster and one log store.
	// On Windows and in WebAssembly, Start refuses it with an error that matches
	// [errors.ErrUnsupported].
	Dir string

	// InMemory keeps the log and the state in memory only, so the node loses them at Stop. After a
	// restart, the other members readmit it like a node that has lost its disk, and send it the
	// state. If a majority is stopped at the same time, all data is lost. In that case, stop all
	// nodes before you start a new cluster.
	//
	// While a voter has a disk, the leader does not promote an in-memory member by itself. Such a
	// node votes only if it is an initial member, or after [Node.Join] without a [Placement] policy.
	//
	// The heap holds about 1.9 times the data plus 200 MiB, before compactions and garbage. Unless the
	// data is small, give a read replica a temporary Dir instead.
	InMemory bool

	// Peers lists the addresses of the initial members, which bootstrap the cluster. All initial
	// members must list the same addresses, with or without their own. An empty list means a
	// single-node cluster. Peers is used at the first start only; afterwards the stored membership
	// applies. However, a node with data refuses to start if its Peers have bootstrapped another
	// cluster without it ([ErrPeersDisagree]).
	//
	// A bootstrap needs all initial members once. Unless its address is on loopback, a node first
	// listens for 3 s, and refuses if an existing cluster calls it as a member.
	Peers []string

	// Join lists one or more members of an existing cluster. The node's own address is ignored. A
	// node without data keeps asking these members to add it until that succeeds. A node with data
	// ignores Join, unless it was removed or has left, in which case it rejoins. To remove a member
	// permanently, therefore also make sure that it is not restarted.
	//
	// If both Peers and Join are set, the nodes in Peers bootstrap the cluster and all other nodes
	// join it, so that all nodes can share one configuration. A bootstrap node must then list
	// itself in Peers.
	//
	// A joining node becomes a voter immediately if all voters are reachable, or if the reachable
	// voters would still be a majority of the enlarged set of voters. Otherwise it stays a read
	// replica until that holds, so that nodes that join and then disappear cannot cost the quorum.
	// Use [Node.Leave] to remove voters that are permanently gone. A node that is waiting for
	// promotion is removed after it has been unreachable for a day. A single-node cluster always
	// promotes the first node that joins; losing either of the two nodes then loses the quorum.
	Join []string

	// Discover finds members of the cluster to join, in addition to the addresses in Join. The node
	// polls it until the node is a member. Afterwards it checks a few of the addresses once a minute,
	// and warns if it finds a different cluster.
	Discover Discoverer

	// Expect lets a node without Peers bootstrap a cluster with the nodes that Discover finds, once
	// there are Expect nodes without data and no node is in a cluster. All nodes must use the same
	// value. Peers needs no Expect; a value beside it must match its length.
	Expect int

	// AwaitJoin makes a node without data, or a node that was removed from its cluster, wait until
	// a member adds it with [Node.Join]. AwaitJoin and Peers are mutually exclusive.
	AwaitJoin bool

	// Nonvoter makes a node that joins on startup a read replica. A read replica holds all data and
	// serves reads and writes, but does not vote and does not count towards the quorum.
	Nonvoter bool

	// Region and Zone name the node's failure domains, such as a rack, a data centre or an
	// availability zone. The cluster's [Placement] uses them. Zones are scoped by region: the same
	// zone name in two regions means two zones. Both may change at each start. Each name has at
	// most 64 bytes, without slashes, commas or white space.
	Region, Zone string

	// Placement is the cluster's initial placement policy. This node stores it when it leads, unless
	// a policy was ever set or cleared. So set it on all nodes that can vote. Later changes need
	// [Cluster.SetPlacement]. Default: none.
	Placement Placement

	// Tags are metadata about the node for other programs, such as the URL of its web UI.
	// [Node.Peers] returns them. All names and values together are limited to 4 KiB.
	Tags map[string]string

	// LeaveOnStop makes Stop remove the node from the cluster first. If the removal is refused (see
	// [Node.Leave]), fails, or takes longer than Stop's context allows, the node stays a member and
	// emits a [Warning]; see also [ErrStillVoter]. After a restart, a node that has left asks the
	// members in Join or Peers to add it again.
	// A node that has emitted [Repairable] does not leave while the damage lasts, so that the restart
	// can repair it. Under a [Placement] policy, set it on every node that an orchestrator may stop
	// for good, because only a voter that leaves passes on its vote.
	//
	// A voter that is refused asks again while enough members are reachable to form a quorum without
	// it. It gives up after 15 s, or after RequestTimeout if that is longer. Unlike Leave, a voter
	// without a standby does not wait for voters that lag.
	LeaveOnStop bool

	// MovedFrom is the node's previous address. Set it when the node starts at a new address with
	// its old data directory. The cluster then replaces the old address in its membership. That
	// requires a leader, unless the node is the only voter. If a majority has new addresses, use
	// [Relocate] instead. MovedFrom may stay set for as long as the data directory is kept. To move
	// a node back to its original address, set MovedFrom to the address that it had in between.
	MovedFrom string

	// Network lets the node share a port with other nodes in this process. The node's address must
	// come from [Network.Address]. Listen, TLS, Transport, MaxClients and ClientMemory are set on
	// the Network, and must be empty here. StateOptions has smaller defaults, because the process
	// runs several nodes.
	Network *Network

	// Listen lists the addresses to listen on, if they differ from the node's address, which the
	// other nodes dial. "[::]:9490" means all interfaces, including IPv4. Default: the node's
	// address.
	Listen []string

	// TLS enables mutual TLS on all connections. Without it, any process that can reach the node
	// can read, write and remove members. The node keeps the pointer, so do not modify the struct
	// after Start.
	TLS *TLS

	// Insecure lets a node without TLS listen at an address that other machines can reach. Any process
	// that reaches it can then read, write and remove members. Loopback addresses, unix sockets and a
	// custom Transport do not need it. It has no effect with TLS.
	//
	// A node whose data has roles needs TLS or Insecure at any address. With Insecure, its clients have
	// full access unless a role is an admin, and then none.
	Insecure bool

	// Transport opens listeners and connections. Default: TCP and unix sockets.
	Transport Transport

	// Logger receives the log records of the node and of raft. Its handler runs on a separate
	// goroutine, so it cannot block the node. Up to 1024 records are queued; further records are
	// dropped and counted in [Stats.LogDropped]. Only the handler's Enabled method is called
	// synchronously.
	//
	// Default: the [slog.Default] at the time of [New], for warnings and errors only. A healthy
	// cluster logs none. For no logging, use [slog.DiscardHandler].
	//
	// The record of a slow request has the caller's context, which the handler reads after the call
	// has returned. So a pooled context, as in Gin or fasthttp, can give another request's trace ID.
	// Pass a context that is not reused, such as that of the http.Request.
	Logger *slog.Logger

	// RequestTimeout is the timeout of [DB] methods that take no context, unless [DB.WithContext]
	// has set a context. Default 10 s, which is long enough for several elections.
	RequestTimeout time.Duration

	// ReadyVoters is the number of voters, including the leader, that must be alive before this
	// node reports that it is ready ([Node.WaitReady], [Ready]). A voter is alive if it has
	// acknowledged a heartbeat within HeartbeatTimeout. A node that is waiting for promotion (see
	// Join) counts here, but not towards the quorum. Reads and writes do not wait for ReadyVoters.
	// If the value exceeds the number of voters, the node is never ready. Default: a majority,
	// which is always required.
	ReadyVoters int

	Timing
	Limits
	Storage

	levels command.Levels // lets tests simulate other versions of Skiff
}

// Timing groups the timeouts in [Options]. A value above ten years counts as ten years.
type Timing struct {
	// HeartbeatTimeout is how long a follower waits without a heartbeat from the leader before it
	// starts an election. The voters take turns, an eighth of this value apart, so a failover takes
	// little more than HeartbeatTimeout plus the round trips of the election. The leader sends
	// heartbeats at intervals of about a third of LeaderLease. The default of 500 ms tolerates
	// scheduling delays of 100 ms. It suffices for round trips of up to 150 ms, or 110 ms with TLS.
	// Above that, use four times the longest round trip, or five times with TLS. Also increase it
	// under CPU throttling; see docs/performance.md. While goroutines wait long for a CPU, the node
	// adds up to 5 s.
	//
	// Followers usually do not wait if the leader's process has died, unless it has served
	// [LeaseReads]; see "Failover" in docs/guarantees.md.
	//
	// It can be changed in a rolling restart. A node that restarts with a shorter timeout does not
	// vote until its previous timeout has passed.
	HeartbeatTimeout time.Duration

	// ElectionTimeout is the time that a candidate waits for votes before it starts another
	// election. It is at least HeartbeatTimeout, which is the default.
	ElectionTimeout time.Duration

	// LeaderLease is how long [LeaseReads] assume that there is no other leader after a majority
	// has acknowledged a heartbeat. It is at most HeartbeatTimeout, after which a leader without a
	// majority normally steps down. Default: four fifths of HeartbeatTimeout.
	LeaderLease time.Duration

	// RPCTimeout is the timeout of a request between nodes, including the dial. It also limits how
	// long a connection may make no progress. Default 2 s.
	RPCTimeout time.Duration

	// RetryWait is the initial backoff before a request is retried because there is no leader or a
	// node did not respond. It doubles with each retry, up to 16 times this value, with jitter. The
	// election of a leader cuts the wait short. Default 20 ms.
	RetryWait time.Duration

	// RetryCount is the maximum number of retries. Default 0: retry until the context is done.
	// Retries are safe, because each write is applied at most once.
	RetryCount int

	// InactivityTimeout is the time after which an idle connection between nodes is closed. It is
	// reopened on demand. Raft's connections stay open for at least RPCTimeout. Use the same value
	// on all nodes: a node considers a connection dead after twice its own value without traffic.
	// This also applies to connections from clients; see [DialOptions]. Default 30 s.
	InactivityTimeout time.Duration

	// ViewTimeout is the time after which this node closes an idle snapshot, iterator or
	// transaction of a client ([Dial]). The client then gets [ErrViewLost]. The timeout exists
	// because open views keep overwritten data on disk, and a client may leak them. Views opened in
	// the node's own process never time out; see [Stats.Views]. Default 5 min, at least 30 s.
	ViewTimeout time.Duration

	// SlowRequest is the latency threshold above which the node reports a read or write, with a
	// warning in the log and a [SlowRequest] event. There are at most a few reports per minute. The
	// log record has the context of an in-process caller, so a handler can add its trace ID.
	// Low-priority writes ([DB.InBackground]), which mirrors also use, are not reported. Default 1
	// s; a negative value disables the reports.
	SlowRequest time.Duration
}

// Limits groups the limits on writes and clients in [Options]. Each node and client enforces its
// own write limits, so use the same values everywhere.
type Limits struct {
	// MaxKeySize, MaxValueSize and MaxBatchSize are the maximum sizes of a key, a value and a batch
	// in bytes. The size of a batch is the sum of its keys and values, plus 16 bytes per pair.
	// Larger writes fail with [ErrTooLarge] before anything is sent. The defaults are 64 KiB, 8 MiB
	// and 16 MiB. A batch is one log entry, and delays other writes while it is replicated: 16 MiB
	// take 3 s at 50 Mbit/s. MaxBatchSize is at most 32 MiB, and the other two are at most
	// MaxBatchSize.
	MaxKeySize, MaxValueSize, MaxBatchSize int

	// MaxReadSet is the maximum size in bytes of the read set of a transaction that writes. Each
	// key read, and each bound of a range scanned, counts as its length plus 16. The keys that a
	// scan has moved past do not count. A commit with a larger read set fails with [ErrTooLarge].
	//
	// The conditions of a write are counted in the same
	// way. Read sets and conditions also count towards MaxBatchSize. Every node validates them when
	// it applies the write, which delays other writes. Default 1 MiB, at most 32 MiB.
	MaxReadSet int

	// MaxClients is the maximum number of client connections. A client has one connection to each
	// node that it uses. At the limit, a new connection evicts the connection that has been idle
	// longest, whose client reconnects on demand. If no connection is idle, the new connection is
	// refused. Default: half of the process's open file limit, minus 40, at most 16,384. Use a
	// lower value if the program opens many files itself, or runs several nodes.
	MaxClients int

	// ClientMemory is the memory budget in bytes for all client requests and replies on this node.
	// Requests beyond the budget wait (backpressure). One connection may use an eighth of the
	// budget, or one batch plus one value if that is more. Small requests do not wait behind large
	// requests. One request of up to 4 KiB per connection is exempt from the budget. A value takes
	// about three times its size while it is read or written, so plan for three times ClientMemory,
	// in addition to the memory that StateOptions allows. Default 256 MiB, at least 16 MiB.
	ClientMemory int64

	// MaxAppendEntries is the maximum number of log entries in one message to a follower. An entry
	// can hold many writes. The leader reads this many entries into memory for each follower that
	// catches up. A lower value saves memory with large batches, but slows down catching up. Default
	// 64, at most 1024.
	MaxAppendEntries int
}

// Storage groups the settings in [Options] for the Raft log, the state store (the goleveldb that
// holds the data) and snapshots.
type Storage struct {
	// LogStore is the format of the Raft log in a new data directory. An existing directory keeps
	// its format, and a different value is an error. Default: the directory's format, or
	// LogStoreWAL for a new directory.
	LogStore LogStore

	// StateOptions are the goleveldb options for the state store. Skiff restricts some of them:
	//   - Comparer must be nil.
	//   - ErrorIfExist, ErrorIfMissing, ReadOnly and NoSync must be false.
	//   - BlockCacheEvictRemoved, DisableLargeBatchTransaction and Strict are overridden.
	//   - MaxManifestFileSize is at most 32 MiB. Skiff rotates the manifest itself.
	//   - WriteL0PauseTrigger is at least CompactionL0Trigger.
	//   - With a Compression of NoCompression, the node as the leader does not compress large values either.
	//
	// To change a field, start from [DefaultStateOptions]. In any other struct, unset fields get
	// goleveldb's defaults: no bloom filter, a fixed block cache of 8 MiB, and no value cache. If
	// StateOptions is nil, Skiff uses these values, and goleveldb's defaults for the rest:
	//
	//	Filter                  bloom filter, 10 bits per key
	//	WriteBuffer             12 MiB
	//	BlockCacheCapacity      32 MiB at first, see BlockCache
	//	OpenFilesCacheCapacity  4,096 tables, within the open file limit
	//	BlockSize               16 KiB
	//	CompactionTableSize     8 MiB
	//	CompactionTotalSize     6.4 MiB (640 MiB for level 2)
	//	CompactionL0Trigger     8 tables
	//	WriteL0SlowdownTrigger  32 tables
	//	WriteL0PauseTrigger     48 tables
	//	DisableBufferPool       true
	//
	// Level 1 has 32 MiB, half of what CompactionTotalSize implies. If you change that field or one
	// of its two multipliers, the levels have exactly the sizes that your options give.
	//
	// Set DisableBufferPool in your own options too. A pooled buffer can be as large as a table, and
	// the block cache is charged for all of it, so the cache can shrink to a few blocks. Keep the
	// pool only if most gets miss the cache anyway: it makes those allocate less.
	//
	// From WriteL0SlowdownTrigger tables on, a leader applies backpressure that grows with each
	// table, to avoid a write stall. Followers start halfway between that value and
	// WriteL0PauseTrigger.
	//
	// A node with a Network has smaller defaults: a WriteBuffer of 1 MiB, a BlockCacheCapacity of 8
	// MiB, and 8 MiB for level 1 in tables of 1 MiB. If such a node gets many writes, give it
	// [DefaultStateOptions] with an OpenFilesCacheCapacity of 0. That field then defaults to between
	// 16 and 500, depending on the process's open file limit. The node does not start if all nodes
	// of the Network together may need too many open files.
	//
	// The node may keep the pointer, so do not modify the struct after Start.
	StateOptions *opt.Options

	// BlockCache fixes the capacity of the state store's block cache, in bytes. It overrides
	// StateOptions. If BlockCache is 0, the cache of the default options grows with the state
	// store's size. All growing caches of a process together take at most 256 MiB, and at most an
	// eighth of GOMEMLIMIT, of the container's memory limit or of the physical memory. A cache is
	// smaller than its initial capacity only if those together exceed an eighth of GOMEMLIMIT.
	// Within those limits, a node with a growing cache also caches up to 32 MiB of values for Get.
	// So does a node with a fixed cache of at least 256 MiB, in addition to that size.
	BlockCache int

	// SnapshotThreshold, SnapshotInterval and SnapshotBytes control Raft snapshots. A snapshot
	// syncs the state store and truncates the log; it copies no data. The node takes a snapshot
	// after SnapshotThreshold log entries. It checks that every SnapshotInterval, randomized
	// between one and two times the value. It also takes a snapshot as soon as the log has grown by
	// SnapshotBytes. Defaults 8192, 10 s and 64 MiB.
	SnapshotThreshold uint64
	SnapshotInterval  time.Duration
	SnapshotBytes     int64

	// TrailingLogs is the number of log entries that are kept after a snapshot, so that a follower
	// that was down briefly can catch up without a snapshot transfer. TrailingBytes limits their
	// total size; the last entry is always kept. During a snapshot transfer, the leader also keeps
	// the entries that the follower will need next, up to 16 times TrailingBytes. Defaults 10240
	// and 64 MiB.
	//
	// On Linux, a leader with [LogStoreWAL] keeps more for a member that lags, or has been down for
	// less than an hour: up to a quarter of the state store's size, and at most a third of the free
	// space above three times DiskReserve. That spares the member a snapshot transfer.
	//
	// The trailing entries are the history for [DB.Watch]. TrailingTime additionally keeps entries
	// younger than the given age, within TrailingBytes. For entries from before a restart, the age
	// counts from the restart. The default is two hours, so that a mistake can be undone, and 0 with
	// InMemory, a Network, or a TrailingLogs of your own. A negative value turns it off. Deleted
	// values stay in the log for that long.
	TrailingLogs  uint64
	TrailingBytes int64
	TrailingTime  time.Duration

	// DiskReserve is the free space in bytes that this node reserves for compactions and for its
	// log. Unless a majority of the voters have more free space than their reserve, the leader
	// refuses writes that add data, with [ErrNoSpace]. Below twice the reserve, the node emits
	// [DiskLow]. Below the reserve, it truncates its log regardless of TrailingLogs, TrailingBytes
	// and TrailingTime. The reserves of nodes in one process on one file system add up.
	//
	// Default: the size of the next log segment, plus twice the size of the state store up to 256
	// MiB. A negative value disables the reserve, so the node stops when its disk is full. The
	// reserve is also disabled where the free space is unknown: with InMemory, and on systems other
	// than Linux.
	DiskReserve int64

	// ScrubInterval is roughly how often the node verifies each SSTable of its state store in the
	// background. The scrub finds corruption while other members still have good copies; see
	// [Damaged]. It reads one table at a time, at 8 MiB per second, and keeps its position across
	// restarts. Default 7 days, at least a second; a negative value disables the scrub.
	ScrubInterval time.Duration

	// TransferChunkSize is the size in bytes of the checksummed chunks of a snapshot transfer.
	// Default 1 MiB, at most 16 MiB.
	//
	// TransferRate limits the combined rate of all outgoing snapshot transfers, in bytes per
	// second. The default of 64 MiB leaves a leader most of its disk bandwidth and half of a 1
	// Gbit/s network. The minimum is 64 KiB.
	TransferChunkSize int
	TransferRate      int64
}

// DefaultStateOptions returns a new copy of the options that a node without a Network uses if
// [Storage.StateOptions] is nil. Change the fields that you need, and assign it to StateOptions.
//
// Leave BlockCacher as it is: it makes the block cache grow, and turns on the value cache.
// BlockCacheCapacity is only the initial capacity of the block cache, and the limit of the value
// cache. For a larger block cache, set [Storage.BlockCache].
//
// A node with a Network has smaller defaults. For such a node, also set WriteBuffer to 1 MiB,
// BlockCacheCapacity to 8 MiB, and OpenFilesCacheCapacity to 0. Otherwise each group may take over
// 40 MiB of memory and 4,096 open files, and further groups may fail to start for lack of files.
func DefaultStateOptions() *opt.Options { return storage.Defaults() }

// withDefaults returns a copy in which all unset fields have their defaults.
func (o Options) withDefaults(addr string) Options {
	if len(o.Listen) == 0 {
		withoutGroup, _ := address.SplitGroup(addr)
		o.Listen = []string{withoutGroup}
	}
	if o.levels == nil {
		o.levels = command.SupportedLevels
	}

	o.capDurations() // first, because some defaults are derived from others
	setDefault(&o.HeartbeatTimeout, 500*time.Millisecond)
	setDefault(&o.ElectionTimeout, o.HeartbeatTimeout)
	setDefault(&o.LeaderLease, o.HeartbeatTimeout*4/5)
	setDefault(&o.RPCTimeout, 2*time.Second)
	setDefault(&o.RequestTimeout, 10*time.Second)
	setDefault(&o.InactivityTimeout, 30*time.Second)
	setDefault(&o.ViewTimeout, 5*time.Minute)
	setDefault(&o.SlowRequest, time.Second)
	setDefault(&o.RetryWait, 20*time.Millisecond)

	setDefault(&o.MaxAppendEntries, 64)
	setDefault(&o.MaxBatchSize, 16<<20)
	setDefault(&o.MaxValueSize, min(8<<20, o.MaxBatchSize))
	setDefault(&o.MaxKeySize, min(64<<10, o.MaxBatchSize))
	setDefault(&o.MaxReadSet, 1<<20)
	setDefault(&o.MaxClients, min(descriptors.Plan().Clients, 16<<10))
	setDefault(&o.ClientMemory, 256<<20)

	setDefault(&o.SnapshotThreshold, 8192)
	setDefault(&o.SnapshotInterval, 10*time.Second)
	setDefault(&o.SnapshotBytes, 64<<20)
	if !o.InMemory && o.Network == nil && o.TrailingLogs == 0 { // otherwise space is scarce, or budgeted
		setDefault(&o.TrailingTime, 2*time.Hour)
	}
	setDefault(&o.TrailingLogs, 10240)
	setDefault(&o.TrailingBytes, 64<<20)
	setDefault(&o.ScrubInterval, 7*24*time.Hour)
	setDefault(&o.TransferChunkSize, 1<<20)
	setDefault(&o.TransferRate, 64<<20)
	if o.BlockCache > 0 {
		o.StateOptions = storage.WithBlockCache(o.StateOptions, o.BlockCache)
	}

	o.Tags = maps.Clone(o.Tags)
	o.Placement.Prefer = slices.Clone(o.Placement.Prefer)
	if o.Transport == nil {
		o.Transport = sockets.Transport{}
	}
	o.Logger = logutil.OrDefault(o.Logger)
	return o
}

// capDurations limits the durations that are added or multiplied, so that they cannot overflow.
func (o *Options) capDurations() {
	if o.HeartbeatTimeout > maxHeartbeatTimeout {
		return // validateTimes refuses it
	}
	for _, d := range []*time.Duration{
		&o.RequestTimeout, &o.HeartbeatTimeout, &o.ElectionTimeout, &o.LeaderLease, &o.RPCTimeout, &o.RetryWait,
		&o.InactivityTimeout, &o.ViewTimeout, &o.SnapshotInterval,
	} {
		*d = min(*d, duration.Never)
	}
}

// ownRetries returns the policy for the retries of a node's own work, such as the bootstrap. That
// work must go on even if RetryWait or RetryCount is set so that requests are never retried.
func (o *Options) ownRetries() session.RetryPolicy {
	return session.RetryPolicy{Wait: min(o.RetryWait, time.Second)}
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// retention returns how much of the Raft log is kept after a snapshot, and after how much growth
// the next snapshot is due. A hold protects the entries that a follower needs after a snapshot
// transfer, and must outlast a stalled transfer.
func (o *Options) retention() raftlog.Retention {
	return raftlog.Retention{
		Entries:     o.TrailingLogs,
		Time:        max(o.TrailingTime, 0),
		Bytes:       o.TrailingBytes,
		Grown:       o.SnapshotBytes,
		HoldTimeout: 2 * snapshot.StallTimeout,
	}
}

func (o *Options) limits() session.Limits {
	return session.Limits{Key: o.MaxKeySize, Value: o.MaxValueSize, Batch: o.MaxBatchSize, Reads: o.MaxReadSet}
}
