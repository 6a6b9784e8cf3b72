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
//	skiff_reached_voters                       voters that respond to the leader and store its entries, including itself; only on the leader
//	skiff_placement_changes_total              changes that this node has made by the placement policy
//	skiff_placement_degraded                   1 if the placement policy is not fulfilled, else 0; only on a leader with a policy
//	skiff_log_last_index                       the last entry in the log
//	skiff_log_commit_index                     the last entry known to be committed
//	skiff_applied_index                        the last entry applied to the state
//	skiff_snapshot_index                       the last entry covered by a snapshot
//	skiff_log_size_bytes                       size of the log's files
//	skiff_state_size_bytes                     size of the state store's tables
//	skiff_state_damaged                        1 if the node has found corruption in its state
//	skiff_state_repair_timestamp_seconds       Unix time at which this start repaired a corrupt state; only after a repair
//	skiff_disk_reserve_bytes                   free space below which the disk counts as full; only on Linux
//	skiff_disk_free_bytes                      free space on the disk of the data directory; only on Linux
//	skiff_certificate_expiry_timestamp_seconds Unix time at which the node's certificate or its CA expires; only with TLS
//	skiff_tls_reload_failed                    1 if the node cannot use its changed TLS files, and still trusts the earlier ones
//	skiff_writes_total{outcome}                writes: ok, conflict, not_applied, unknown
//	skiff_writes_abandoned_total{outcome}      writes whose callers gave up before (not_applied) or after (unknown) they were sent
//	skiff_reads_total{consistency,outcome}     reads: linearizable, lease, stale; ok, failed; a scan that fails after its start counts as both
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
//	skiff_mirror_up                1 while the mirror runs and reaches its source, else 0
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
// build, state, readiness, damage, repair and uptime, its latencies, and its counters except the client
// counters.
//
// The repository has alerting rules in deploy/alerts.yaml, each with a link to its runbook, a
// dashboard in deploy/grafana.json, and a scrape configuration in deploy/prometheus.yaml. They tell
// clusters apart by the labels job and group. If a program runs several groups, add that label with
// [prometheus.WrapCollectorWith], as "skiff serve --group" does.
package skiffprom

import (
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
)

// New returns a collector for a node, which may be running or not.
func New(node *skiff.Node) prometheus.Collector {
	c := &collector{node: node, metrics: slices.Concat(metricsOfAnyNode, metricsOfRunningNode)}
	for _, m := range c.metrics {
		c.descs = append(c.descs, prometheus.NewDesc("skiff_"+m.name, m.help, m.labels,
			prometheus.Labels{"node": labelValue(node.Address())}))
	}
	return c
}

// collector reads the node's stats at each scrape. It is safe for concurrent use.
type collector struct {
	node    *skiff.Node
	metrics []metric
	descs   []*prometheus.Desc // in the order of metrics
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	s, metrics := &scrape{c.node.Stats(), c.node.Latencies()}, c.metrics
	if !isRunning(s.Stats) {
		metrics = metrics[:len(metricsOfAnyNode)]
	}
	for i, m := range metrics {
		m.collect(sink{ch, c.descs[i]}, s)
	}
}

func isRunning(s skiff.Stats) bool {
	return s.State != skiff.StateStopped && s.State != skiff.StateFailed && s.State != skiff.StateRemoved
}

// sink receives the samples of one metric.
type sink struct {
	ch   chan<- prometheus.Metric
	desc *prometheus.Desc
}

func (m sink) gauge(value float64, labels ...string) { sendGauge(m.ch, m.desc, value, labels...) }

func (m sink) counter(value uint64, labels ...string) {
	m.ch <- prometheus.MustNewConstMetric(m.desc, prometheus.CounterValue, float64(value), labels...)
}

func (m sink) summary(count uint64, l skiff.Latency) {
	quantiles := map[float64]float64{0.5: quantileSeconds(l.P50), 0.99: quantileSeconds(l.P99)}
	m.ch <- prometheus.MustNewConstSummary(m.desc, count, l.Sum.Seconds(), quantiles)
}

func (m sink) histogram(h skiff.Histogram) {
	buckets := make(map[float64]uint64, len(h.Within)) // cumulative, by upper bound
	for limit, n := range h.Within {
		buckets[limit.Seconds()] = n
	}
	m.ch <- prometheus.MustNewConstHistogram(m.desc, h.Count, h.Sum.Seconds(), buckets)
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

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// quantileSeconds returns a quantile in seconds, or NaN if it has no samples.
func quantileSeconds(d time.Duration) float64 {
	if d == 0 {
		return math.NaN()
	}
	return d.Seconds()
}
