package skiff

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/sockets"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// LogStore is the format of the raft log on disk.
type LogStore string

const (
	// LogStoreWAL stores the log in segment files (raft-wal). It is the default for new data
	// directories, since it writes less per entry.
	LogStoreWAL LogStore = "wal"
	// LogStoreBolt stores the log in a bbolt database (raft-boltdb/v2).
	LogStoreBolt LogStore = "bolt"
)

// Bounds of options. Each node of a cluster has to accept what any other one sends.
const (
	maxBatchSizeLimit = 32 << 20
	maxReadSetLimit   = 32 << 20
	minClientMemory   = 16 << 20
	minTimeout        = 10 * time.Millisecond
	minViewTimeout    = 3 * client.RenewView
)

// Options configures a [Node]. Dir (or InMemory) is required, and Peers or Join in a cluster of
// more than one node. The zero value of each other field means its default. Options that few
// programs need are in [Timing], [Limits] and [Storage].
//
// Peers has to be the same on all initial members, and InactivityTimeout should be on all nodes.
// Everything else can differ between members, and be changed node by node.
type Options struct {
	// Dir is the data directory. It is created if missing, and locked while the node runs. It
	// belongs to one address, one cluster and one log store from then on.
	Dir string

	// InMemory stores log and state in memory only. The node loses them at Stop. When it is
	// restarted, the other members admit it again, as one that has lost its disk, and send it the
	// state. If a majority is stopped at the same time, all data is lost; then stop all nodes
	// before you start a new cluster.
	InMemory bool

	// Peers lists the addresses of the initial members. All of them must list the same ones; the
	// node's own address may be in the list or not. Empty means a cluster of one node. Peers is
	// used at the first start only; later the stored membership counts. But a node with
	// data does not start if its Peers have bootstrapped another cluster without it
	// ([ErrPeersDisagree]).
	Peers []string

	// Join lists one or more members of an existing cluster; the node's own address is ignored. A
	// node without data asks them to add it, until they have. A node with data ignores Join, unless
	// it was removed from its cluster or has left it: then it joins again. So to remove a member
	// for good, also stop whatever would restart it. With both Peers and Join, nodes in Peers found the
	// cluster, and all others join it, so that one configuration serves all of them. Then Peers has to
	// name the node itself if it founds.
	//
	// The node gets a vote at once if all voters answer, or if those that do would be a majority with one voter more.
	// Otherwise it is a read replica until then, so that nodes that join and vanish do not cost the quorum. Remove voters
	// that are gone for good with [Node.Leave]. A node that waits for its vote and is silent for a day is removed.
	// A cluster of one node gives the first one that joins a vote in any case. If either of the two is lost, so is the quorum.
	Join []string

	// Discover finds members of the cluster to join, in addition to those in Join. The node asks it until it is
	// a member, and then once a minute, to warn if another cluster answers there.
	Discover Discoverer

	// Expect is the number of nodes, this one included, that have to answer once before they found a cluster
	// together. Without it, a majority of Peers is enough. That is dangerous where disks can be
	// lost: if a majority has lost its disks, and the others are down, it looks like a first start, and the majority
	// founds a new, empty cluster. With Peers, Expect is their number. Without Peers, the node founds a cluster with
	// nodes that Discover finds, if there are Expect of them without data, and none in a cluster. All have to have
	// the same number.
	Expect int

	// AwaitJoin makes a node without data, or one that was removed from its cluster, wait until a
	// member adds it with [Node.Join]. AwaitJoin and Peers exclude each other.
	AwaitJoin bool

	// Nonvoter makes a node that joins on startup a read replica. It has all data and serves reads
	// and writes, but does not vote and does not count for a majority.
	Nonvoter bool

	// Region and Zone name where the node runs, for the cluster's [Placement]: what can fail at once, such
	// as a rack, a data centre or a provider's availability zone. Zones belong to regions: equal names in
	// two regions are two zones. They may change at each start. Each name has at most 64 bytes, without
	// slashes, commas or white space.
	Region, Zone string

	// Tags are facts about the node for other programs, such as the URL of its web interface.
	// [Node.Peers] returns them. All names and values together have at most 4 KiB.
	Tags map[string]string

	// LeaveOnStop makes Stop remove the node from the cluster first. If that is refused (see
	// [Node.Leave]), fails, or takes longer than Stop's context allows, the node stops as a member,
	// and emits a [Warning]. After a restart it asks the members in Join, or Peers, to add it
	// again. After [Repairable] the node does not leave, so that its restart can repair it.
	LeaveOnStop bool

	// MovedFrom is the node's previous address. Set it when the node starts under a new address
	// with its old data directory. The cluster then replaces the old address in its membership,
	// which needs a leader, unless the node is the only voter. If a majority has new addresses, use
	// [Relocate]. MovedFrom may stay set afterwards, as long as the data directory is kept. A node
	// that returns to its old address names the one that it had in between.
	MovedFrom string

	// Network is the port of a node that shares it with other nodes in this process. The node's address is
	// [Network.Address]. Listen, TLS, Transport, MaxClients and ClientMemory are set there, and must be
	// empty here. Such a node is one of many, so StateOptions have smaller defaults.
	Network *Network

	// Listen lists the addresses to listen on, if they differ from the node's address, which the
	// other nodes dial. "[::]:9490" means all interfaces, including IPv4. Default: the node's
	// address.
	Listen []string

	// TLS encrypts all connections and admits only processes with a certificate. Without it,
	// everybody who can reach the node can read, write and remove members.
	TLS *TLS

	// Administrator is the role that may administer a cluster without any rights, see
	// [Cluster.Grant]. It has no effect once there are rights.
	Administrator string

	// Transport opens listeners and connections. Default: TCP and unix sockets.
	Transport Transport

	// Logger gets the log records of the node and of raft. Its handler runs on a goroutine of its
	// own, so it cannot block the node: up to 1024 records wait for it, further ones are dropped
	// and counted in [Stats.LogDropped]. Only the handler's Enabled method is called directly.
	// Default: no logging.
	Logger *slog.Logger

	// RequestTimeout bounds each call of a [DB] method that takes no context, unless
	// [DB.WithContext] has set one. Default 10 s, which is long enough for several elections.
	RequestTimeout time.Duration

	// ReadyVoters is the number of voters, including the leader, that must be alive before this
	// node reports the cluster as ready ([Node.WaitReady], [Ready]). A voter is alive if it has
	// answered a heartbeat within HeartbeatTimeout. A node that waits for its vote, see Join, counts as a
	// voter here, though not for a majority. Reads and writes do not wait for ReadyVoters. If the number is greater than that of all
	// voters, the cluster is never ready. Default: a majority, which is always required.
	ReadyVoters int

	Timing
	Limits
	Storage

	levels command.Levels // tests play other versions of Skiff
}

// Timing has the timeouts in [Options].
type Timing struct {
	// HeartbeatTimeout is the time without a heartbeat from the leader after which a follower
	// starts an election. The actual timeout is random, between one and three times this value. The
	// leader sends a heartbeat about every third of LeaderLease. The default of 500 ms replaces a
	// lost leader in less than a second in most cases, and tolerates scheduling delays of 100 ms.
	// Use more between regions, or with little CPU; see docs/operations.md.
	//
	// It can be changed node by node. A node that restarts with a shorter timeout does not vote
	// before the longer one has passed.
	HeartbeatTimeout time.Duration

	// ElectionTimeout is the time that a candidate waits for votes before it starts another
	// election. It is at least HeartbeatTimeout, which is the default.
	ElectionTimeout time.Duration

	// LeaderLease is the time after a heartbeat answered by a majority during which [LeaseReads]
	// rely on the absence of another leader. It is at most HeartbeatTimeout, after which a leader
	// without a majority steps down. Default: four fifths of HeartbeatTimeout.
	LeaderLease time.Duration

	// RPCTimeout bounds a request between nodes, including the dial, and the time that a connection
	// may make no progress. Default 2 s.
	RPCTimeout time.Duration

	// RetryWait is the first delay before a request is retried because there is no leader or a node
	// did not answer. It doubles with each retry, up to 16 times itself, with jitter. The election
	// of a leader ends it early. Default 20 ms.
	RetryWait time.Duration

	// RetryCount is the maximum number of retries. Default 0: no limit but the context. Retries are
	// safe, since each write is applied at most once.
	RetryCount int

	// InactivityTimeout is the time after which an idle connection between nodes is closed. It is
	// opened again when needed. Raft's connections stay open for at least RPCTimeout. Use the same
	// value on all nodes: the other side takes a connection for dead after twice its own value
	// without traffic. That is also so for connections from clients, see [DialOptions]. Default 30
	// s.
	InactivityTimeout time.Duration

	// ViewTimeout is the time after which this node closes an idle snapshot, iterator or
	// transaction of a client ([Dial]). The client then gets [ErrViewLost]. Open ones keep
	// overwritten data on disk, and a client may forget to release them. Those of callers in this
	// process never time out; see [Stats.Views]. Default 5 min, at least 30 s.
	ViewTimeout time.Duration

	// SlowRequest is how long a read or write may take before the node reports it, with a warning in the log and the event
	// [SlowRequest], a few times a minute at most. Writes that let others go first, such as those of a mirror, do not
	// count. Default 1 s; negative: none.
	SlowRequest time.Duration
}

// Limits has the bounds in [Options] for writes and for clients. Each node and client checks the
// limits of writes that it was given itself; use the same ones everywhere.
type Limits struct {
	// MaxKeySize, MaxValueSize and MaxBatchSize are the maximum sizes of a key, a value and a batch
	// in bytes. The size of a batch is that of its keys and values, plus 16 for each pair. Larger
	// writes fail with [ErrTooLarge] before anything is sent. The defaults are 64 KiB, 8 MiB and 16
	// MiB. A batch is one log entry, and delays other writes while it is sent: 16 MiB take 3 s at
	// 50 Mbit/s. MaxBatchSize is at most 32 MiB, and the others at most MaxBatchSize.
	MaxKeySize, MaxValueSize, MaxBatchSize int

	// MaxReadSet is the maximum size of a transaction's read set in bytes, if the transaction also
	// writes. Each key that was read counts its length plus 16, and so does each end of a range
	// that an iterator has read. The commit of a larger one fails with [ErrTooLarge]. Conditions of
	// a write count in the same way. Read sets and conditions also count towards MaxBatchSize. All
	// nodes check them when they apply the write, which delays other writes. Default 1 MiB, at most
	// 32 MiB.
	MaxReadSet int

	// MaxClients is the maximum number of connections from clients. A client has one connection
	// with each node that it uses. When the maximum is reached, a new connection replaces the one
	// that has been idle longest, which reconnects by itself when needed. If none is idle, the new
	// connection is refused. Default: half of the process's limit of open files, less 40, at most
	// 16,384. Use less if the program needs many files itself, or runs several nodes.
	MaxClients int

	// ClientMemory is the maximum size in bytes of all requests from clients, and replies to them,
	// in this node's memory. Further requests wait. One connection may use an eighth of it, or one
	// batch and one value if that is more. Small requests do not wait for large ones. One request
	// of up to 4 KiB per connection neither waits nor counts. A value takes about three times its
	// size while it is read or written, so plan for three times ClientMemory, in addition to what
	// StateOptions allow. Default 256 MiB, at least 16 MiB.
	ClientMemory int64

	// MaxAppendEntries is the maximum number of log entries in one message to a follower. An entry
	// can hold many writes. Default 64, at most 1024.
	MaxAppendEntries int
}

// Storage has the settings in [Options] for the log, the state and snapshots.
type Storage struct {
	// LogStore is the format of the raft log in a new data directory. An existing directory keeps
	// its format; another value is an error. Default: the format of the directory, LogStoreWAL for
	// a new one.
	LogStore LogStore

	// StateOptions are goleveldb's options for the state. Skiff depends on some of them: Comparer
	// must be nil; ErrorIfExist, ErrorIfMissing, ReadOnly and NoSync must be false;
	// BlockCacheEvictRemoved, DisableLargeBatchTransaction, MaxManifestFileSize and Strict are
	// overwritten; WriteL0PauseTrigger is at least CompactionL0Trigger.
	//
	// If StateOptions is nil, Skiff uses a bloom filter of 10 bits per key, a
	// WriteBuffer of 8 MiB, a BlockCacheCapacity of 32 MiB, a BlockSize of 16 KiB, a
	// CompactionTableSize of 8 MiB, a CompactionTotalSize of 6.4 MiB, which is 64 MiB for level 1,
	// 8, 32 and 48 tables for CompactionL0Trigger, WriteL0SlowdownTrigger and WriteL0PauseTrigger,
	// DisableBufferPool, and goleveldb's defaults for the rest. Otherwise goleveldb's defaults apply
	// to all fields that are not set. From WriteL0SlowdownTrigger tables on, a leader delays writes by
	// more with each table, so that they need not stop; followers begin half-way to WriteL0PauseTrigger. A
	// node with a Network instead has a WriteBuffer of 1 MiB, a BlockCacheCapacity of 8 MiB, and 8 MiB for
	// level 1 in tables of 1 MiB. If it gets many writes, set the values above. OpenFilesCacheCapacity is
	// 16 to 500, by the process's limit of open files; the node does not start if all nodes of the Network
	// together may need too many.
	StateOptions *opt.Options

	// BlockCache fixes the capacity of the state's block cache, in bytes, and overrides StateOptions.
	// If it is 0 and StateOptions is nil, the cache grows to 1/64 of the state's size. The growing caches
	// of a process together take at most 256 MiB, and at most an eighth of GOMEMLIMIT, of the
	// container's memory limit or of the physical memory. They never shrink below their initial size.
	BlockCache int

	// A snapshot syncs the state and truncates the log. It copies no data. SnapshotThreshold is the
	// number of log entries after which the node takes one, SnapshotInterval the interval at which
	// it checks that (the actual interval is random between one and two times this value), and
	// SnapshotBytes the growth of the log in bytes after which it takes one at once. Defaults 8192,
	// 10 s and 64 MiB.
	SnapshotThreshold uint64
	SnapshotInterval  time.Duration
	SnapshotBytes     int64

	// TrailingLogs is the number of log entries that are kept after a snapshot, so that a follower
	// that was away for a while catches up from the log and needs no snapshot transfer.
	// TrailingBytes bounds their size in bytes; the last entry is always kept. During a snapshot
	// transfer the leader also keeps the entries that the follower will need next, up to 16 times
	// TrailingBytes. Defaults 10240 and 64 MiB.
	//
	// The same entries are the history for [DB.Watch]. TrailingTime also keeps those that are younger,
	// as far as TrailingBytes allow; those from before a restart count from there. Default 0.
	TrailingLogs  uint64
	TrailingBytes int64
	TrailingTime  time.Duration

	// DiskReserve is the free space in bytes that this node keeps for compactions and for its log. The
	// leader refuses writes that add data, with [ErrNoSpace], unless a majority of the voters has more
	// than its reserve. Below twice the reserve, the node emits [DiskLow]. Default: the size of the next
	// log segment, plus twice the size of the state up to 256 MiB. Negative: none, and the node stops
	// when its disk is full. There is none either where the free space is unknown: with InMemory, and on
	// systems other than Linux.
	//
	// Nodes of one process on one file system add up their reserves. Below the reserve, a node
	// truncates its log regardless of TrailingLogs, TrailingBytes and TrailingTime.
	DiskReserve int64

	// ScrubInterval is about how often the node reads each table of its state in the background, to find
	// damage while other members have good copies, see [Damaged]. It reads one table at a time, at 8 MiB
	// per second, and keeps its position across restarts. Default 7 days, at least a second; negative:
	// never.
	ScrubInterval time.Duration

	// TransferChunkSize is the size in bytes of the checksummed chunks of a snapshot transfer.
	// Default 1 MiB, at most 16 MiB. TransferRate is the maximum rate, in bytes per second, of all
	// snapshot transfers from this node together. Default 64 MiB, which leaves a leader most of its
	// disk's bandwidth and half of a network of 1 Gbit/s; at least 64 KiB.
	TransferChunkSize int
	TransferRate      int64
}

// withDefaults returns a copy with the default of each field that is not set.
func (o Options) withDefaults(addr string) Options {
	if len(o.Listen) == 0 {
		port, _ := address.SplitGroup(addr)
		o.Listen = []string{port}
	}
	if o.levels == nil {
		o.levels = command.SupportedLevels
	}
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
	setDefault(&o.TrailingLogs, 10240)
	setDefault(&o.TrailingBytes, 64<<20)
	setDefault(&o.ScrubInterval, 7*24*time.Hour)
	setDefault(&o.TransferChunkSize, 1<<20)
	setDefault(&o.TransferRate, 64<<20)
	if o.BlockCache > 0 {
		o.StateOptions = storage.WithBlockCache(o.StateOptions, o.BlockCache)
	}
	o.Tags = maps.Clone(o.Tags)
	if o.Transport == nil {
		o.Transport = sockets.Transport{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// validate checks options that have their defaults, and makes addresses canonical.
func (o *Options) validate() error {
	for _, check := range []func() error{
		o.validateStorage, o.validateAddresses, o.validateTimes, o.validateSizes, o.TLS.validate,
	} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) validateStorage() error {
	switch {
	case o.Dir == "" && !o.InMemory:
		return &OptionError{"Dir", "is empty; name a data directory, or set InMemory"}
	case o.Dir != "" && o.InMemory:
		return &OptionError{"InMemory", "contradicts Dir; set one of them"}
	case o.BlockCache < 0:
		return &OptionError{"BlockCache", "is negative; set a size in bytes, or 0 for the default"}
	case o.LogStore != "" && o.LogStore != LogStoreBolt && o.LogStore != LogStoreWAL:
		return &OptionError{"LogStore", fmt.Sprintf("%q is not one of %q, %q", o.LogStore, LogStoreBolt, LogStoreWAL)}
	}
	s := o.StateOptions
	switch {
	case s == nil:
		return nil
	case s.Comparer != nil:
		return &OptionError{"StateOptions.Comparer", "must be nil; keys are ordered by their bytes"}
	case s.ErrorIfExist:
		return &OptionError{"StateOptions.ErrorIfExist", "must be false"}
	case s.ErrorIfMissing:
		return &OptionError{"StateOptions.ErrorIfMissing", "must be false"}
	case s.ReadOnly:
		return &OptionError{"StateOptions.ReadOnly", "must be false"}
	case s.NoSync:
		return &OptionError{"StateOptions.NoSync", "must be false; tables have to be on disk before the log is truncated"}
	}
	return nil
}

func (o *Options) validateAddresses() error {
	for _, list := range []struct {
		field string
		all   *[]string
		parse func(string) (string, error)
	}{
		{"Listen", &o.Listen, canonicalListen}, {"Peers", &o.Peers, address.Canonical}, {"Join", &o.Join, address.Canonical},
	} {
		if err := canonicalList(list.field, list.all, list.parse); err != nil {
			return err
		}
	}
	if len(o.Peers) > 0 && o.AwaitJoin {
		return &OptionError{"Peers", "bootstraps a new cluster, which excludes AwaitJoin; set one of them"}
	}
	if err := o.validateDiscovery(); err != nil {
		return err
	}
	if o.Nonvoter && len(o.Join) == 0 && o.Discover == nil {
		return &OptionError{"Nonvoter", "needs Join; for a node with AwaitJoin, the one who adds it says so, with AsNonvoter"}
	}
	if o.Administrator != "" && access.CheckName(o.Administrator) != nil {
		return &OptionError{"Administrator", fmt.Sprintf("%q cannot be the name of a role", o.Administrator)}
	}
	if err := o.validatePlace(); err != nil || o.MovedFrom == "" {
		return err
	}
	c, err := address.Canonical(o.MovedFrom)
	if err != nil {
		return &OptionError{"MovedFrom", err.Error()}
	}
	o.MovedFrom = c
	return nil
}

// maxTags is the maximum size of all tags in bytes. Each status of a node contains them.
const maxTags = 4 << 10

func (o *Options) validatePlace() error {
	for _, name := range []string{o.Region, o.Zone} {
		if len(name) > 64 || strings.ContainsAny(name, "/, \t\n") {
			return &OptionError{"Region or Zone", fmt.Sprintf("%.100q is longer than 64 bytes, or has a slash, comma or space", name)}
		}
	}
	size := 0
	for name, value := range o.Tags {
		if size += len(name) + len(value); name == "" {
			return &OptionError{"Tags", "have an empty name"}
		}
	}
	if size > maxTags {
		return &OptionError{"Tags", fmt.Sprintf("have %d bytes, and may have %d", size, maxTags)}
	}
	return nil
}

// canonicalList makes addresses canonical, and skips empty items between them. Duplicates are an error,
// because another address is probably missing. So is a list of empty items: a node that is meant to have
// peers must not found a cluster of one.
func canonicalList(field string, list *[]string, parse func(string) (string, error)) error {
	all := make([]string, 0, len(*list))
	for i, a := range *list {
		if a == "" {
			continue
		}
		c, err := parse(a)
		switch {
		case err != nil:
			return &OptionError{fmt.Sprintf("%s[%d]", field, i), err.Error()}
		case slices.Contains(all, c):
			return &OptionError{fmt.Sprintf("%s[%d]", field, i), "is listed twice: " + c}
		}
		all = append(all, c)
	}
	if len(all) == 0 && len(*list) > 0 {
		return &OptionError{field, "has only empty items; name an address, or leave the list out"}
	}
	*list = all
	return nil
}

// canonicalListen allows what can only be listened on.
func canonicalListen(a string) (string, error) {
	m, err := address.Parse(a)
	if err != nil {
		return "", err
	}
	if _, group := address.SplitGroup(m.String()); group != "" {
		return "", fmt.Errorf("%q names a group, but a port is for all groups; leave it out", a)
	}
	return m.String(), nil
}

func (o *Options) validateTimes() error {
	for _, t := range []struct {
		field string
		value time.Duration
	}{
		{"HeartbeatTimeout", o.HeartbeatTimeout}, {"ElectionTimeout", o.ElectionTimeout},
		{"LeaderLease", o.LeaderLease}, {"RPCTimeout", o.RPCTimeout},
		{"RequestTimeout", o.RequestTimeout}, {"SnapshotInterval", o.SnapshotInterval},
		{"InactivityTimeout", o.InactivityTimeout},
	} {
		if t.value < minTimeout {
			return &OptionError{t.field, fmt.Sprintf("%v is below %v", t.value, minTimeout)}
		}
	}
	switch {
	case o.ViewTimeout < minViewTimeout:
		return &OptionError{"ViewTimeout", fmt.Sprintf("%v is below %v", o.ViewTimeout, minViewTimeout)}
	case o.ElectionTimeout < o.HeartbeatTimeout:
		return &OptionError{"ElectionTimeout", fmt.Sprintf("%v is below HeartbeatTimeout, %v", o.ElectionTimeout, o.HeartbeatTimeout)}
	case o.LeaderLease > o.HeartbeatTimeout:
		return &OptionError{"LeaderLease", fmt.Sprintf("%v is above HeartbeatTimeout, %v", o.LeaderLease, o.HeartbeatTimeout)}
	case o.RetryWait < time.Millisecond:
		return &OptionError{"RetryWait", fmt.Sprintf("%v is below 1ms", o.RetryWait)}
	case o.ScrubInterval > 0 && o.ScrubInterval < time.Second:
		return &OptionError{"ScrubInterval", fmt.Sprintf("%v is below 1s", o.ScrubInterval)}
	case o.RetryCount < 0:
		return &OptionError{"RetryCount", fmt.Sprintf("%d is negative", o.RetryCount)}
	}
	return nil
}

func (o *Options) validateSizes() error {
	for _, s := range []struct {
		field      string
		value, max int
	}{
		{"MaxAppendEntries", o.MaxAppendEntries, 1024},
		{"MaxBatchSize", o.MaxBatchSize, maxBatchSizeLimit},
		{"MaxValueSize", o.MaxValueSize, o.MaxBatchSize},
		{"MaxKeySize", o.MaxKeySize, o.MaxBatchSize},
		{"MaxReadSet", o.MaxReadSet, maxReadSetLimit},
		{"TransferChunkSize", o.TransferChunkSize, 16 << 20},
	} {
		if s.value < 1 || s.value > s.max {
			return &OptionError{s.field, fmt.Sprintf("%d is not between 1 and %d", s.value, s.max)}
		}
	}
	switch {
	case o.ReadyVoters < 0:
		return &OptionError{"ReadyVoters", fmt.Sprintf("%d is negative", o.ReadyVoters)}
	case o.MaxClients < 1:
		return &OptionError{"MaxClients", fmt.Sprintf("%d is not positive", o.MaxClients)}
	case o.ClientMemory < minClientMemory:
		return &OptionError{"ClientMemory", fmt.Sprintf("%d is below %d", o.ClientMemory, minClientMemory)}
	case o.SnapshotBytes < 1:
		return &OptionError{"SnapshotBytes", fmt.Sprintf("%d is not positive", o.SnapshotBytes)}
	case o.TransferRate < snapshot.MinRate:
		return &OptionError{"TransferRate", fmt.Sprintf("%d is below %d", o.TransferRate, snapshot.MinRate)}
	case o.TrailingBytes < 1:
		return &OptionError{"TrailingBytes", fmt.Sprintf("%d is not positive", o.TrailingBytes)}
	}
	return nil
}

func (o *Options) retention() raftlog.Retention {
	return raftlog.Retention{Entries: o.TrailingLogs, Time: o.TrailingTime, Bytes: o.TrailingBytes, Grown: o.SnapshotBytes, HoldTimeout: 2 * snapshot.StallTimeout}
}

func (o *Options) limits() session.Limits {
	return session.Limits{Key: o.MaxKeySize, Value: o.MaxValueSize, Batch: o.MaxBatchSize, Reads: o.MaxReadSet}
}
