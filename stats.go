package skiff

import (
	"cmp"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Version is the version of this library.
const Version = "0.21.0"

// Stats is a point-in-time view of one node's status and metrics. Indices refer to the Raft log.
// Durations are in nanoseconds in JSON.
type Stats struct {
	Address   string `json:"address"`
	ClusterID string `json:"cluster_id"` // hexadecimal; empty while not known
	State     State  `json:"state"`
	Ready     bool   `json:"ready"` // whether the last readiness event was Ready
	// WaitingFor explains why the node is not ready, and names the nodes that it is waiting for.
	WaitingFor string   `json:"waiting_for,omitempty"`
	Term       uint64   `json:"term"`
	Leader     string   `json:"leader"` // empty if unknown
	Peers      []Member `json:"peers"`  // all members, including this node; [Node.Peers] adds their health

	// Problems lists what is wrong with this node.
	Problems []HealthProblem `json:"problems,omitempty"`

	// OtherClusterPeers lists the members and [Options.Peers] that answer for another cluster (split
	// brain), as when lost machines return after a [Recover]. Both clusters may accept writes. The
	// node asks at its start and about once a minute.
	OtherClusterPeers []string `json:"other_cluster_peers,omitempty"`

	// RecoveredFrom lists the IDs of the clusters that this one continues through [Recover]. It has
	// no cluster from whose backup this one was restored.
	RecoveredFrom []string `json:"recovered_from,omitempty"`

	// FeatureLevel is the cluster's feature level. It rises once SupportedLevel has risen on all
	// members; see [LevelError].
	FeatureLevel   uint64 `json:"feature_level"`
	SupportedLevel uint64 `json:"supported_level"` // the highest level that this version supports

	LastIndex     uint64 `json:"last_index"`     // the last log entry
	CommitIndex   uint64 `json:"commit_index"`   // the last entry known to be committed
	AppliedIndex  uint64 `json:"applied_index"`  // the last entry applied to the state
	SnapshotIndex uint64 `json:"snapshot_index"` // the last entry in a snapshot
	SnapshotTerm  uint64 `json:"snapshot_term"`  // the term of that entry

	LogStore LogStore `json:"log_store"` // "memory" with [Options.InMemory]
	// LogSize is the size of the log's files in bytes. They do not shrink with the log: bbolt
	// keeps free pages for later entries, and the WAL allocates whole segments in advance. For a
	// log in memory it is the size of the entries.
	LogSize   int64 `json:"log_size"`
	StateSize int64 `json:"state_size"` // size of the state store's SSTables in bytes
	// DiskFree is the free space in bytes on the data directory's disk. It is 0 if unknown: with
	// [Options.InMemory], and on systems other than Linux.
	DiskFree int64 `json:"disk_free"`
	// DiskSize is the used plus the free space on that disk in bytes. It is 0 if unknown.
	DiskSize int64 `json:"disk_size"`
	// DiskReserve is the free space in bytes below which this node counts as full; see
	// [Storage.DiskReserve]. It is 0 if the reserve is disabled.
	DiskReserve int64 `json:"disk_reserve"`

	// Damage describes corruption that the node has found in its state store; see [Damaged]. It is
	// empty if no corruption is known. It is also set while [Node.Start] repairs the store.
	Damage string `json:"damage,omitempty"`
	// RepairedAt is when [Node.Start] replaced a corrupt state store; see [Repaired]. It is zero if
	// this start has made no repair.
	RepairedAt time.Time `json:"repaired_at,omitzero"`

	Writes WriteStats `json:"writes"`
	Reads  ReadStats  `json:"reads"`

	SlowRequest *LatestSlowRequest `json:"slow_request,omitempty"` // nil if no request was slow

	Views ViewStats `json:"views"`

	Watches int `json:"watches"` // open watches, including clients' watches; see [DB.Watch]

	// LeaseOverdue is how long ago the oldest lease expired whose keys are not yet deleted, in
	// nanoseconds in JSON. Only the leader knows it, and a new leader counts from its election.
	LeaseOverdue time.Duration `json:"lease_overdue"`

	// SchedulerDelay is how long the goroutines of the node's process wait for a CPU, up to 2 s. Each
	// request waits that long several times. It is 0 unless the process is out of CPU, which means that
	// the wait repeatedly exceeds 40 ms.
	SchedulerDelay time.Duration `json:"scheduler_delay"`

	Region string            `json:"region,omitempty"` // [Options.Region]
	Zone   string            `json:"zone,omitempty"`   // [Options.Zone]
	Tags   map[string]string `json:"tags,omitempty"`   // [Options.Tags]

	// Placement is this node's next step under the [Placement] policy. It is nil unless the node
	// leads and a policy is set. Placed counts the changes that this node has made under the
	// policy.
	Placement *PlacementPlan `json:"placement,omitempty"`
	Placed    uint64         `json:"placed"`

	TLS               TLSMode            `json:"tls"`
	Connections       int                `json:"connections"` // open connections with nodes and clients
	Clients           ClientStats        `json:"clients"`
	SnapshotTransfers []SnapshotTransfer `json:"snapshot_transfers"` // snapshots being sent or received

	// CertificateExpiry is when the node's TLS certificate expires, or a CA certificate that it
	// depends on, whichever is first. A replaced file shows here within 30 s. It is zero without
	// TLS.
	CertificateExpiry time.Time `json:"certificate_expiry,omitzero"`
	// TLSReloadError says why the node cannot use its changed TLS files, and still trusts the earlier
	// ones. TrustedSecrets has the sorted fingerprints of the secrets that a node with a
	// [TLS.SecretFile] trusts, also through its CA file. A change shows in both within 30 s.
	TLSReloadError string   `json:"tls_reload_error,omitempty"`
	TrustedSecrets []string `json:"trusted_secrets,omitempty"`

	// ReachedVoters is the number of voters, including this leader, that have responded within
	// [Timing.HeartbeatTimeout]. Voters that cannot help to commit do not count: those that are
	// stalled ([MemberStatus.Stalled]), or receive a snapshot. It is 0 on nodes that do not lead.
	ReachedVoters int `json:"reached_voters"`

	// LogDropped is the number of log records that were dropped because [Options.Logger] was too
	// slow.
	LogDropped uint64 `json:"log_dropped"`

	Uptime    time.Duration `json:"uptime"` // since Start
	Version   string        `json:"version"`
	GoVersion string        `json:"go_version"`
}

// ClientStats describes the load from clients on a node. [Limits.MaxClients] and
// [Limits.ClientMemory] limit that load.
type ClientStats struct {
	Connections int    `json:"connections"` // open now
	Refused     uint64 `json:"refused"`     // connections refused since the start
	Denied      uint64 `json:"denied"`      // reads and writes that failed with ErrDenied
	Memory      int64  `json:"memory"`      // bytes of requests and replies in memory
}

// Member is a member of the cluster.
type Member struct {
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
}

// ViewStats counts the open snapshots, iterators and transactions on a node. Each open view keeps
// data on disk that was overwritten or deleted after the view was opened.
type ViewStats struct {
	Process OpenViews `json:"process"` // opened in the node's process
	Clients OpenViews `json:"clients"` // opened by clients, see [Timing.ViewTimeout]
}

// OpenViews counts open snapshots, iterators and transactions. An iterator on a snapshot is not
// counted separately.
type OpenViews struct {
	Open   int           `json:"open"`
	Oldest time.Duration `json:"oldest"` // age of the oldest open view
}

func viewStatsOf(d *database.Database) (s ViewStats) {
	s.Process.Open, s.Process.Oldest = d.ProcessViews.Stats()
	s.Clients.Open, s.Clients.Oldest = d.ClientViews.Stats()
	return s
}

// Term returns the current Raft term, or 0 if the node is not running.
func (n *Node) Term() uint64 {
	if n.life.Begin() != nil { // the node is not running
		return 0
	}
	defer n.life.Done()
	return n.raft.CurrentTerm()
}

// Stats returns the node's status and metrics. It does not block. If the node is not running, only
// fields that need neither the log nor the state are set, such as the address and the counters.
func (n *Node) Stats() Stats {
	s := Stats{
		Address:  n.address,
		State:    n.State(),
		LogStore: n.options.LogStore,

		Writes:         writeStatsOf(n.database.Counters),
		Reads:          readStatsOf(n.database.Counters),
		Damage:         cmp.Or(n.damage.description(), n.repairer.damageUnderRepair()),
		RepairedAt:     n.repairer.repairTime(),
		LogDropped:     n.logHandler.Dropped(),
		Views:          viewStatsOf(n.database),
		Watches:        n.database.Feed.Watchers(),
		Clients:        ClientStats{Denied: n.database.Counters.Denied.Load()},
		SupportedLevel: n.options.levels.Latest().Number,
		SlowRequest:    n.slowRequests.latest(),

		Region: n.options.Region,
		Zone:   n.options.Zone,
		Tags:   maps.Clone(n.options.Tags),
		Placed: n.placementChanges.Load(),

		Version:   Version,
		GoVersion: goVersion(),
		Uptime:    n.life.Uptime(),
	}

	if n.life.Begin() != nil { // the node is not running
		return s
	}
	defer n.life.Done()

	s.LogStore = LogStore(n.volume.Identity().LogStore)
	if id := n.knownClusterID(); !id.IsZero() {
		s.ClusterID = id.String()
	}
	s.RecoveredFrom = n.volume.Identity().Recoveries()

	s.Term = n.raft.CurrentTerm()
	s.Leader = n.leader()
	s.Ready = n.readiness.isReady()
	var waiting error
	if !s.Ready {
		waiting = n.waitingFor()
		s.WaitingFor = waiting.Error()
	}
	s.Peers = n.memberList()
	s.OtherClusterPeers = n.member.Bootstrapper.OtherClusterPeers()
	s.ReachedVoters, _ = n.raft.Reached(n.storingServers()) // 0 if this node does not lead

	s.LastIndex = n.raft.LastIndex()
	s.CommitIndex = n.raft.CommitIndex()
	s.AppliedIndex = n.fsm.Applied()
	s.FeatureLevel = n.fsm.Level()
	s.Placement = n.placementPlan()

	s.Writes.AbandonedUnsent, s.Writes.AbandonedSent = n.replica.GaveUp()
	s.Writes.Overloaded = n.replica.Overloaded()
	s.LeaseOverdue = n.replica.LeaseOverdue()
	s.SchedulerDelay = sched.Shortage()

	s.LogSize = n.log.Size()
	space := n.diskSpace.report()
	s.DiskFree, s.DiskReserve = space.Free, space.Reserve
	if !n.options.InMemory {
		s.DiskSize = datadir.Capacity(n.stateRoot.Path(""))
	}

	s.TLS = n.options.TLS.mode()
	s.CertificateExpiry = n.security.Expiry()
	s.TrustedSecrets = n.security.TrustedSecrets()
	if err := n.security.ReloadError(); err != nil {
		s.TLSReloadError = err.Error()
	}

	s.Connections = n.network.Connections()
	s.Clients.Connections, s.Clients.Refused = n.network.Clients()
	s.Clients.Memory = n.clients.MemoryUsage()

	s.SnapshotTransfers = n.snapshotTransfers()
	store := n.fsm.Store()
	snapshot := store.Marked()
	s.SnapshotIndex, s.SnapshotTerm = snapshot.Index, snapshot.Term
	s.StateSize = store.Size()

	s.Problems = s.findProblems(waiting)
	return s
}

// storingServers returns the members that are neither stalled nor receive a snapshot from this node.
func (n *Node) storingServers() []raft.Server {
	transfers := n.snapshotTransfers()
	return slices.DeleteFunc(slices.Clone(n.servers()), func(s raft.Server) bool {
		isRecipient := func(t SnapshotTransfer) bool { return !t.Receiving && t.Peer == string(s.ID) }
		return n.raft.IsStalled(s) || slices.ContainsFunc(transfers, isRecipient)
	})
}

// memberList returns the latest membership in this node's log.
func (n *Node) memberList() []Member {
	servers := n.raft.Servers()
	members := make([]Member, len(servers))
	for i, s := range servers {
		members[i] = Member{Address: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return members
}

func goVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return strings.TrimPrefix(info.GoVersion, "go")
	}
	return ""
}

// WriteStats counts the writes through a node since it was created, from its own process and from
// clients. Each put, delete, batch and commit counts as one write. A client's write counts as
// failed at its first failed attempt, and only once. If a retry succeeds, it counts as applied too.
// Writes that are too large or denied do not count.
type WriteStats struct {
	OK         uint64 `json:"ok"`          // applied
	Conflict   uint64 `json:"conflict"`    // rejected with [ErrConflict], or for a read-only key
	NotApplied uint64 `json:"not_applied"` // [ErrNotApplied]
	Unknown    uint64 `json:"unknown"`     // [ErrUnknownOutcome]

	// AbandonedUnsent and AbandonedSent count the writes whose context ended before and after they
	// were sent to the leader. A node sees only those writes of a client that it has received.
	AbandonedUnsent uint64 `json:"abandoned_unsent"`
	AbandonedSent   uint64 `json:"abandoned_sent"`
	// Overloaded means that callers give up in this node's queues, because writes arrive faster than
	// the cluster commits them. It follows the load with a delay of a few seconds.
	Overloaded bool `json:"overloaded,omitempty"`

	Latency Latency `json:"latency"` // of writes that were applied or rejected
}

// ReadStats counts the reads on a node since it was created, from its own process and from clients.
// Get, Has, and opening a snapshot or an iterator count as one read each. Reads from a snapshot or
// iterator do not count, except for the first one that fails on the node. So a scan that meets
// corruption counts twice: its opening as OK, and the error as Failed.
type ReadStats struct {
	Linearizable ReadCounts `json:"linearizable"`
	Lease        ReadCounts `json:"lease"`
	Stale        ReadCounts `json:"stale"`

	Latency Latency `json:"latency"` // of reads that did not fail
}

// ReadCounts counts the reads with one consistency. Reading a key that does not exist is not a
// failure.
type ReadCounts struct {
	OK     uint64 `json:"ok"`
	Failed uint64 `json:"failed"`
}

// Total returns the sum over all consistencies.
func (s ReadStats) Total() ReadCounts {
	return ReadCounts{
		OK:     s.Linearizable.OK + s.Lease.OK + s.Stale.OK,
		Failed: s.Linearizable.Failed + s.Lease.Failed + s.Stale.Failed,
	}
}

// Latency summarizes the latency of operations on a node, in nanoseconds in JSON. The quantiles
// cover roughly the last minute. They can be up to 6% too high, and are 0 if there were no
// operations.
type Latency struct {
	P50 time.Duration `json:"p50"`
	P99 time.Duration `json:"p99"`
	Sum time.Duration `json:"sum"` // total over all operations since the node was created
}

func writeStatsOf(c *database.Counters) WriteStats {
	return WriteStats{
		OK:         c.Written.Load(),
		Conflict:   c.Conflicts.Load(),
		NotApplied: c.NotApplied.Load(),
		Unknown:    c.Unknown.Load(),
		Latency:    latencyOf(c.WriteTimes),
	}
}

func readStatsOf(c *database.Counters) ReadStats {
	counts := func(consistency Consistency) ReadCounts {
		r := &c.Reads[consistency]
		return ReadCounts{OK: r.OK.Load(), Failed: r.Failed.Load()}
	}
	return ReadStats{
		Linearizable: counts(LinearizableReads),
		Lease:        counts(LeaseReads),
		Stale:        counts(StaleReads),
		Latency:      latencyOf(c.ReadTimes),
	}
}

func latencyOf(w *latency.Window) Latency {
	q := w.Quantiles(0.50, 0.99)
	return Latency{P50: q[0], P99: q[1], Sum: w.Sum()}
}

// Latencies holds a node's latency histograms since it was created. Unlike the quantiles in
// [Stats], histograms can be aggregated across nodes.
type Latencies struct {
	Writes   Histogram // writes that were applied or rejected; see [WriteStats]
	Reads    Histogram // successful reads; see [ReadStats]
	LogSyncs Histogram // disk syncs of the Raft log, each for one or more entries
}

// Histogram counts operations by their duration.
type Histogram struct {
	Count uint64
	Sum   time.Duration
	// Within holds the cumulative buckets. It maps upper bounds from 100 µs to 10 s to the number
	// of operations that took at most that long.
	Within map[time.Duration]uint64
}

// Latencies returns the node's histograms. It does not block. LogSyncs is empty while the node is
// not running.
func (n *Node) Latencies() Latencies {
	l := Latencies{
		Writes: histogramOf(&n.database.Counters.WriteTimes.Histogram),
		Reads:  histogramOf(&n.database.Counters.ReadTimes.Histogram),
	}

	syncs := new(latency.Histogram)
	if n.life.Begin() == nil { // the node is running
		defer n.life.Done()
		syncs = n.log.SyncLatency()
	}
	l.LogSyncs = histogramOf(syncs)
	return l
}

func histogramOf(h *latency.Histogram) Histogram {
	count, cumulative := h.Counts()
	out := Histogram{Count: count, Sum: h.Sum(), Within: make(map[time.Duration]uint64, len(cumulative))}
	for i, n := range cumulative {
		out.Within[latency.Bounds[i]] = n
	}
	return out
}
