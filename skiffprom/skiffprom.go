// Package skiffprom exports the metrics of a Skiff node to Prometheus.
//
//	registry := prometheus.NewRegistry()
//	registry.MustRegister(skiffprom.New(node))
//	http.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
//
// It is a separate package, so that Prometheus' client is linked only if you import it. The metrics
// are taken from [skiff.Node.Stats], which documents them in detail.
//
// All metrics of [New] have the label node, the node's address, so that one registry can have
// several nodes. Labels that later versions add begin with skiff_, so they cannot collide with
// labels of your own.
//
//	skiff_build_info{version,go_version}       1
//	skiff_state{state}                         1 for the current state, else 0 (see skiff.States)
//	skiff_ready                                1 if the cluster can be used from this node, else 0
//	skiff_uptime_seconds                       since the node was started
//	skiff_term                                 raft's current term
//	skiff_feature_level                        the cluster's feature level
//	skiff_members{voter}                       members of the cluster, voter="true" or "false"
//	skiff_peer_info{peer,voter}                1 for each member that this node knows, by its address
//	skiff_other_cluster_peers                  members and skiff.Options.Peers that answer for another cluster (split brain)
//	skiff_reached_voters                       voters that recently responded to the leader, including itself; only on the leader
//	skiff_placement_changes_total              changes that this node has made by the placement policy
//	skiff_placement_degraded                   1 if the placement policy is not fulfilled, else 0; only on a leader with a policy
//	skiff_log_last_index                       the last entry in the log
//	skiff_log_commit_index                     the last entry known to be committed
//	skiff_applied_index                        the last entry applied to the state
//	skiff_snapshot_index                       the last entry covered by a snapshot
//	skiff_log_size_bytes                       size of the log's files
//	skiff_state_size_bytes                     size of the state store's tables
//	skiff_state_damaged                        1 if the node has found corruption in its state
//	skiff_disk_reserve_bytes                   free space below which the disk counts as full; only on Linux
//	skiff_disk_free_bytes                      free space on the disk of the data directory; only on Linux
//	skiff_certificate_expiry_timestamp_seconds Unix time at which the node's certificate or its CA expires; only with TLS
//	skiff_writes_total{outcome}                writes: ok, conflict, not_applied, unknown
//	skiff_writes_abandoned_total{outcome}      writes whose callers gave up before (not_applied) or after (unknown) they were sent
//	skiff_reads_total{consistency,outcome}     reads: linearizable, lease, stale; ok, failed
//	skiff_write_duration_seconds{quantile}     summary of the writes with outcome ok or conflict
//	skiff_read_duration_seconds{quantile}      summary of the reads with outcome ok
//	skiff_write_latency_seconds                histogram of the same writes
//	skiff_read_latency_seconds                 histogram of the same reads
//	skiff_log_sync_latency_seconds             histogram of writing log entries to the disk and syncing it
//	skiff_log_records_dropped_total            log records dropped because skiff.Options.Logger was too slow
//	skiff_views{holder}                        open snapshots, iterators and transactions: holder="process" or "client"
//	skiff_view_oldest_seconds{holder}          age of the oldest one
//	skiff_watches                              open watches, including clients' watches
//	skiff_scheduler_delay_seconds              how long goroutines wait for a CPU; 0 unless the process is out of CPU
//	skiff_lease_overdue_seconds                time since the oldest lease expired whose keys are not yet deleted; 0 on followers
//	skiff_connections                          open connections
//	skiff_client_connections                   open connections from clients
//	skiff_client_connections_refused_total     client connections refused because of the limit
//	skiff_client_denied_total                  client reads and writes that were denied permission
//	skiff_client_memory_bytes                  clients' requests and replies in memory
//	skiff_snapshot_transfer_bytes{peer,direction}       bytes so far; direction="sending" or "receiving"
//	skiff_snapshot_transfer_size_bytes{peer,direction}  approximate total size
//
// [NewMirror] exports the metrics of a mirror, each with the label into:
//
//	skiff_mirror_version           the source version that the copy reflects
//	skiff_mirror_behind_versions   versions of the source that the copy does not have yet
//	skiff_mirror_delay_seconds     replication lag; about a second for a healthy mirror
//	skiff_mirror_copying           1 during the initial copy or a repair, else 0
//	skiff_mirror_copied_bytes      bytes that this run has copied
//
// The quantiles, 0.5 and 0.99, cover about the last minute, and are NaN if it had no operations.
// Only histograms can be added up over nodes:
//
//	histogram_quantile(0.99, sum by (le) (rate(skiff_write_latency_seconds_bucket[5m])))
//
// Counters start at 0 when the [skiff.Node] is created. A node that is not running exports only its
// build, state, readiness, damage and uptime, its latencies, and its counters except the client
// counters.
//
// The repository has alerting rules in deploy/alerts.yaml, each with a link to its runbook, a
// dashboard in deploy/grafana.json, and a scrape configuration in deploy/prometheus.yaml. They tell
// clusters apart by the labels job and group. If a program runs several groups, add that label with
// [prometheus.WrapCollectorWith], as "skiff serve --group" does.
package skiffprom

import (
	"math"
	"runtime"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
)

// New returns a collector for a node, which may be running or not.
func New(node *skiff.Node) prometheus.Collector {
	return &collector{node, newDescriptions(node.Address())}
}

// collector reads the node's stats at each scrape. It is safe for concurrent use.
type collector struct {
	node *skiff.Node
	*descriptions
}

// descriptions holds the descriptors of a node's metrics. all lists them for Describe.
type descriptions struct {
	build, state, ready, uptime, term, featureLevel, members *prometheus.Desc
	placementChanges, placementDegraded                      *prometheus.Desc
	lastIndex, commitIndex, appliedIndex, snapshotIndex      *prometheus.Desc
	logSize, stateSize, diskFree, diskReserve, damaged       *prometheus.Desc
	writes, abandoned, reads, writeTime, readTime            *prometheus.Desc
	logDropped, otherClusterPeers                            *prometheus.Desc
	writeHistogram, readHistogram, syncHistogram             *prometheus.Desc
	reachedVoters, peerInfo, certificateExpiry               *prometheus.Desc
	watches, views, oldestView, leaseOverdue, schedulerDelay *prometheus.Desc
	connections, transferred, transferSize                   *prometheus.Desc
	clients, clientsRefused, clientsDenied                   *prometheus.Desc
	clientMemory                                             *prometheus.Desc

	all []*prometheus.Desc
}

// newDescriptions returns the descriptors of a node's metrics. Each has the label node, with the
// given address.
func newDescriptions(node string) *descriptions {
	d := &descriptions{}
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		desc := prometheus.NewDesc("skiff_"+name, help, labels, prometheus.Labels{"node": labelValue(node)})
		d.all = append(d.all, desc)
		return desc
	}
	d.build = describe("build_info", "Versions of Skiff and Go; the value is 1.", "version", "go_version")
	d.state = describe("state", "1 for what the node is doing, otherwise 0.", "state")
	d.ready = describe("ready", "1 if the cluster can be used from this node, otherwise 0.")
	d.uptime = describe("uptime_seconds", "Time since the node was started.")
	d.term = describe("term", "Raft's current term.")
	d.featureLevel = describe("feature_level", "The cluster's feature level.")
	d.members = describe("members", "Members of the cluster.", "voter")
	d.peerInfo = describe("peer_info", "A member that this node knows; the value is 1.", "peer", "voter")
	d.otherClusterPeers = describe("other_cluster_peers", "Members and configured peers that answer for another cluster (split brain).")
	d.reachedVoters = describe("reached_voters", "Voters in recent contact with this leader, including the leader.")
	d.placementChanges = describe("placement_changes_total", "Changes that this node has made by the placement policy.")
	d.placementDegraded = describe("placement_degraded", "1 if the placement policy is not fulfilled, otherwise 0.")
	d.lastIndex = describe("log_last_index", "Index of the last entry in the log.")
	d.commitIndex = describe("log_commit_index", "Index of the last entry known to be at a majority.")
	d.appliedIndex = describe("applied_index", "Index of the last entry in the state.")
	d.snapshotIndex = describe("snapshot_index", "Index of the last entry covered by a snapshot.")
	d.logSize = describe("log_size_bytes", "Size of the files of the log.")
	d.stateSize = describe("state_size_bytes", "Size of the tables of the state.")
	d.damaged = describe("state_damaged", "1 if the node has found corruption in its state, and has not been repaired yet.")
	d.diskFree = describe("disk_free_bytes", "Free space on the disk of the data directory.")
	d.diskReserve = describe("disk_reserve_bytes", "Free space below which the disk counts as full.")
	d.certificateExpiry = describe("certificate_expiry_timestamp_seconds", "Unix time at which the node's TLS certificate or its CA expires.")
	d.writes = describe("writes_total", "Writes by local callers and by clients of this node.", "outcome")
	d.abandoned = describe("writes_abandoned_total", "Writes whose callers gave up, before or after they were sent.", "outcome")
	d.reads = describe("reads_total", "Reads by local callers and by clients of this node.", "consistency", "outcome")
	d.writeTime = describe("write_duration_seconds", "Latency of successful and conflicting writes; quantiles of the last minute.")
	d.readTime = describe("read_duration_seconds", "Latency of successful reads; quantiles of the last minute.")
	d.writeHistogram = describe("write_latency_seconds", "Latency of successful and conflicting writes.")
	d.readHistogram = describe("read_latency_seconds", "Latency of successful reads.")
	d.syncHistogram = describe("log_sync_latency_seconds", "Latency of writing and syncing Raft log entries.")
	d.logDropped = describe("log_records_dropped_total", "Log records dropped because the logger was too slow.")
	d.views = describe("views", "Open snapshots, iterators and transactions.", "holder")
	d.oldestView = describe("view_oldest_seconds", "Age of the oldest open view.", "holder")
	d.schedulerDelay = describe("scheduler_delay_seconds", "How long goroutines wait for a CPU; 0 unless the process is out of CPU.")
	d.leaseOverdue = describe("lease_overdue_seconds", "Time since the oldest lease expired whose keys are not yet deleted.")
	d.watches = describe("watches", "Open watches, including watches by clients.")
	d.connections = describe("connections", "Open connections to or from nodes and clients.")
	d.clients = describe("client_connections", "Open connections from clients.")
	d.clientsRefused = describe("client_connections_refused_total", "Client connections refused at the connection limit.")
	d.clientsDenied = describe("client_denied_total", "Client reads and writes denied for lack of permission.")
	d.clientMemory = describe("client_memory_bytes", "Requests of clients, and replies to them, that are held in memory.")
	d.transferred = describe("snapshot_transfer_bytes", "Bytes sent or received so far in a snapshot transfer.", "peer", "direction")
	d.transferSize = describe("snapshot_transfer_size_bytes", "Estimated total size of a snapshot transfer.", "peer", "direction")
	return d
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.all {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	s := c.node.Stats()
	c.collectStatus(ch, s)
	c.collectCounts(ch, s)
	c.collectHistograms(ch)
	if isRunning(s) {
		c.collectData(ch, s)
		c.collectResources(ch, s)
	}
}

func isRunning(s skiff.Stats) bool {
	return s.State != skiff.StateStopped && s.State != skiff.StateFailed && s.State != skiff.StateRemoved
}

func sendGauge(ch chan<- prometheus.Metric, d *prometheus.Desc, value float64, labels ...string) {
	for i, l := range labels {
		labels[i] = labelValue(l)
	}
	ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

// labelValue returns the label value for a user-supplied text, such as a key prefix. It quotes
// invalid UTF-8, which would make Prometheus refuse all metrics.
func labelValue(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return strconv.Quote(text)
}

func (c *collector) collectStatus(ch chan<- prometheus.Metric, s skiff.Stats) {
	sendGauge(ch, c.build, 1, s.Version, s.GoVersion)
	for _, state := range skiff.States() {
		sendGauge(ch, c.state, boolValue(s.State == state), string(state))
	}
	sendGauge(ch, c.ready, boolValue(s.Ready))
	sendGauge(ch, c.damaged, boolValue(s.Damage != ""))
	sendGauge(ch, c.uptime, s.Uptime.Seconds())
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// collectCounts exports the counters, and the latency summaries of writes and reads.
func (c *collector) collectCounts(ch chan<- prometheus.Metric, s skiff.Stats) {
	counter := func(d *prometheus.Desc, value uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
	}
	counter(c.writes, s.Writes.OK, "ok")
	counter(c.writes, s.Writes.Conflict, "conflict")
	counter(c.writes, s.Writes.NotApplied, "not_applied")
	counter(c.writes, s.Writes.Unknown, "unknown")
	counter(c.abandoned, s.Writes.AbandonedUnsent, "not_applied")
	counter(c.abandoned, s.Writes.AbandonedSent, "unknown")
	counter(c.logDropped, s.LogDropped)
	counter(c.placementChanges, s.Placed)
	for consistency, counts := range map[skiff.Consistency]skiff.ReadCounts{
		skiff.LinearizableReads: s.Reads.Linearizable, skiff.LeaseReads: s.Reads.Lease, skiff.StaleReads: s.Reads.Stale,
	} {
		counter(c.reads, counts.OK, consistency.String(), "ok")
		counter(c.reads, counts.Failed, consistency.String(), "failed")
	}
	summary := func(d *prometheus.Desc, count uint64, l skiff.Latency) {
		quantiles := map[float64]float64{0.5: quantileSeconds(l.P50), 0.99: quantileSeconds(l.P99)}
		ch <- prometheus.MustNewConstSummary(d, count, l.Sum.Seconds(), quantiles)
	}
	summary(c.writeTime, s.Writes.OK+s.Writes.Conflict, s.Writes.Latency)
	summary(c.readTime, s.Reads.Total().OK, s.Reads.Latency)
}

// collectHistograms exports the latency histograms. Histogram.Within holds cumulative buckets, by
// upper bound.
func (c *collector) collectHistograms(ch chan<- prometheus.Metric) {
	l := c.node.Latencies()
	for d, h := range map[*prometheus.Desc]skiff.Histogram{c.writeHistogram: l.Writes, c.readHistogram: l.Reads, c.syncHistogram: l.LogSyncs} {
		buckets := make(map[float64]uint64, len(h.Within))
		for limit, n := range h.Within {
			buckets[limit.Seconds()] = n
		}
		ch <- prometheus.MustNewConstHistogram(d, h.Count, h.Sum.Seconds(), buckets)
	}
}

// quantileSeconds returns a quantile in seconds, or NaN if it has no samples.
func quantileSeconds(d time.Duration) float64 {
	if d == 0 {
		return math.NaN()
	}
	return d.Seconds()
}

// collectData exports the metrics that only a running node has: Raft state, membership, sizes,
// views, connections and snapshot transfers.
func (c *collector) collectData(ch chan<- prometheus.Metric, s skiff.Stats) {
	sendGauge(ch, c.term, float64(s.Term))
	sendGauge(ch, c.featureLevel, float64(s.FeatureLevel))
	members := map[bool]int{}
	for _, m := range s.Peers {
		members[m.Voter]++
		sendGauge(ch, c.peerInfo, 1, m.Address, strconv.FormatBool(m.Voter))
	}
	for _, voter := range []bool{true, false} {
		sendGauge(ch, c.members, float64(members[voter]), strconv.FormatBool(voter))
	}
	sendGauge(ch, c.otherClusterPeers, float64(len(s.OtherClusterPeers)))
	if s.State == skiff.StateLeader {
		sendGauge(ch, c.reachedVoters, float64(s.ReachedVoters))
	}
	if s.Placement != nil {
		sendGauge(ch, c.placementDegraded, boolValue(s.Placement.Degraded != ""))
	}
	sendGauge(ch, c.lastIndex, float64(s.LastIndex))
	sendGauge(ch, c.commitIndex, float64(s.CommitIndex))
	sendGauge(ch, c.appliedIndex, float64(s.AppliedIndex))
	sendGauge(ch, c.snapshotIndex, float64(s.SnapshotIndex))
	sendGauge(ch, c.logSize, float64(s.LogSize))
	sendGauge(ch, c.stateSize, float64(s.StateSize))
	for holder, views := range map[string]skiff.OpenViews{"process": s.Views.Process, "client": s.Views.Clients} {
		sendGauge(ch, c.views, float64(views.Open), holder)
		sendGauge(ch, c.oldestView, views.Oldest.Seconds(), holder)
	}
	sendGauge(ch, c.schedulerDelay, s.SchedulerDelay.Seconds())
	sendGauge(ch, c.leaseOverdue, s.LeaseOverdue.Seconds())
	sendGauge(ch, c.watches, float64(s.Watches))
	sendGauge(ch, c.connections, float64(s.Connections))
	sendGauge(ch, c.clients, float64(s.Clients.Connections))
	sendGauge(ch, c.clientMemory, float64(s.Clients.Memory))
	ch <- prometheus.MustNewConstMetric(c.clientsRefused, prometheus.CounterValue, float64(s.Clients.Refused))
	ch <- prometheus.MustNewConstMetric(c.clientsDenied, prometheus.CounterValue, float64(s.Clients.Denied))
	c.collectTransfers(ch, s.SnapshotTransfers)
}

// collectResources exports what can run out: disk space, and the validity of the certificate.
func (c *collector) collectResources(ch chan<- prometheus.Metric, s skiff.Stats) {
	// DiskFree is 0 both if it is unknown and if the disk is full. The gauge must not disappear in
	// the second case, or its alert would resolve.
	if s.DiskFree > 0 || runtime.GOOS == "linux" && s.LogStore != "memory" {
		sendGauge(ch, c.diskFree, float64(s.DiskFree))
		sendGauge(ch, c.diskReserve, float64(s.DiskReserve))
	}
	if !s.CertificateExpiry.IsZero() {
		sendGauge(ch, c.certificateExpiry, float64(s.CertificateExpiry.Unix()))
	}
}

// collectTransfers exports only the latest transfer for each peer and direction, because two
// metrics must not have the same labels.
func (c *collector) collectTransfers(ch chan<- prometheus.Metric, transfers []skiff.SnapshotTransfer) {
	type transferKey struct{ peer, direction string }
	latest := map[transferKey]skiff.SnapshotTransfer{}
	for _, t := range transfers {
		direction := "sending"
		if t.Receiving {
			direction = "receiving"
		}
		latest[transferKey{t.Peer, direction}] = t
	}
	for key, t := range latest {
		sendGauge(ch, c.transferred, float64(t.Bytes), key.peer, key.direction)
		sendGauge(ch, c.transferSize, float64(t.Total), key.peer, key.direction)
	}
}
