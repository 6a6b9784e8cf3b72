package skiffprom

import (
	"runtime"
	"strconv"

	"github.com/skiffdb/skiff"
)

// metric defines one metric of a node. The package documentation lists them all.
type metric struct {
	name, help string // the name lacks the prefix skiff_
	labels     []string
	collect    func(sink, *scrape)
}

// metricsOfAnyNode exist even while the node is not running.
var metricsOfAnyNode = []metric{
	{"build_info", "Versions of Skiff and Go; the value is 1.", []string{"version", "go_version"},
		func(m sink, s *scrape) { m.gauge(1, s.Version, s.GoVersion) }},
	{"state", "1 for what the node is doing, otherwise 0.", []string{"state"}, func(m sink, s *scrape) {
		for _, state := range skiff.States() {
			m.gauge(boolValue(s.State == state), string(state))
		}
	}},
	{"ready", "1 if the cluster can be used from this node, otherwise 0.", nil,
		func(m sink, s *scrape) { m.gauge(boolValue(s.Ready)) }},
	{"state_damaged", "1 if the node has found corruption in its state, and has not been repaired yet.", nil,
		func(m sink, s *scrape) { m.gauge(boolValue(s.Damage != "")) }},
	{"state_repair_timestamp_seconds", "Unix time at which this start of the node repaired a corrupt state.", nil,
		func(m sink, s *scrape) {
			if !s.RepairedAt.IsZero() {
				m.gauge(float64(s.RepairedAt.Unix()))
			}
		}},
	{"uptime_seconds", "Time since the node was started.", nil,
		func(m sink, s *scrape) { m.gauge(s.Uptime.Seconds()) }},
	{"writes_total", "Writes by local callers and by clients of this node.", []string{"outcome"},
		func(m sink, s *scrape) {
			m.counter(s.Writes.OK, "ok")
			m.counter(s.Writes.Conflict, "conflict")
			m.counter(s.Writes.NotApplied, "not_applied")
			m.counter(s.Writes.Unknown, "unknown")
		}},
	{"writes_abandoned_total", "Writes whose callers gave up, before or after they were sent.", []string{"outcome"},
		func(m sink, s *scrape) {
			m.counter(s.Writes.AbandonedUnsent, "not_applied")
			m.counter(s.Writes.AbandonedSent, "unknown")
		}},
	{"reads_total", "Reads by local callers and by clients of this node.", []string{"consistency", "outcome"},
		func(m sink, s *scrape) {
			for consistency, counts := range map[skiff.Consistency]skiff.ReadCounts{
				skiff.LinearizableReads: s.Reads.Linearizable,
				skiff.LeaseReads:        s.Reads.Lease,
				skiff.StaleReads:        s.Reads.Stale,
			} {
				m.counter(counts.OK, consistency.String(), "ok")
				m.counter(counts.Failed, consistency.String(), "failed")
			}
		}},
	{"write_duration_seconds", "Latency of successful and conflicting writes; quantiles of the last minute.", nil,
		func(m sink, s *scrape) { m.summary(s.Writes.OK+s.Writes.Conflict, s.Writes.Latency) }},
	{"read_duration_seconds", "Latency of successful reads; quantiles of the last minute.", nil,
		func(m sink, s *scrape) { m.summary(s.Reads.Total().OK, s.Reads.Latency) }},
	{"write_latency_seconds", "Latency of successful and conflicting writes.", nil,
		func(m sink, s *scrape) { m.histogram(s.latencies.Writes) }},
	{"read_latency_seconds", "Latency of successful reads.", nil,
		func(m sink, s *scrape) { m.histogram(s.latencies.Reads) }},
	{"log_sync_latency_seconds", "Latency of writing and syncing Raft log entries.", nil,
		func(m sink, s *scrape) { m.histogram(s.latencies.LogSyncs) }},
	{"log_records_dropped_total", "Log records dropped because the logger was too slow.", nil,
		func(m sink, s *scrape) { m.counter(s.LogDropped) }},
	{"placement_changes_total", "Changes that this node has made by the placement policy.", nil,
		func(m sink, s *scrape) { m.counter(s.Placed) }},
}

var metricsOfRunningNode = []metric{
	{"term", "Raft's current term.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.Term)) }},
	{"feature_level", "The cluster's feature level.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.FeatureLevel)) }},
	{"members", "Members of the cluster.", []string{"voter"}, func(m sink, s *scrape) {
		voters := s.voters()
		m.gauge(float64(voters), "true")
		m.gauge(float64(len(s.Peers)-voters), "false")
	}},
	{"peer_info", "A member that this node knows; the value is 1.", []string{"peer", "voter"}, func(m sink, s *scrape) {
		for _, p := range s.Peers {
			m.gauge(1, p.Address, strconv.FormatBool(p.Voter))
		}
	}},
	{"other_cluster_peers", "Members and configured peers that answer for another cluster (split brain).", nil,
		func(m sink, s *scrape) { m.gauge(float64(len(s.OtherClusterPeers))) }},
	{"reached_voters", "Voters that respond to this leader and store its entries, including the leader.", nil,
		func(m sink, s *scrape) {
			if s.State == skiff.StateLeader {
				m.gauge(float64(s.ReachedVoters))
			}
		}},
	{"placement_degraded", "1 if the placement policy is not fulfilled, otherwise 0.", nil, func(m sink, s *scrape) {
		if s.Placement != nil {
			m.gauge(boolValue(s.Placement.Degraded != ""))
		}
	}},
	{"log_last_index", "Index of the last entry in the log.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.LastIndex)) }},
	{"log_commit_index", "Index of the last entry known to be at a majority.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.CommitIndex)) }},
	{"applied_index", "Index of the last entry in the state.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.AppliedIndex)) }},
	{"snapshot_index", "Index of the last entry covered by a snapshot.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.SnapshotIndex)) }},
	{"log_size_bytes", "Size of the files of the log.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.LogSize)) }},
	{"state_size_bytes", "Size of the tables of the state.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.StateSize)) }},
	{"disk_free_bytes", "Free space on the disk of the data directory.", nil, func(m sink, s *scrape) {
		if s.knowsDisk() {
			m.gauge(float64(s.DiskFree))
		}
	}},
	{"disk_reserve_bytes", "Free space below which the disk counts as full.", nil, func(m sink, s *scrape) {
		if s.knowsDisk() {
			m.gauge(float64(s.DiskReserve))
		}
	}},
	{"certificate_expiry_timestamp_seconds", "Unix time at which the node's TLS certificate or its CA expires.", nil,
		func(m sink, s *scrape) {
			if !s.CertificateExpiry.IsZero() {
				m.gauge(float64(s.CertificateExpiry.Unix()))
			}
		}},
	{"tls_reload_failed", "1 if the node cannot use its changed TLS files, otherwise 0.", nil,
		func(m sink, s *scrape) { m.gauge(boolValue(s.TLSReloadError != "")) }},
	{"views", "Open snapshots, iterators and transactions.", []string{"holder"}, func(m sink, s *scrape) {
		m.gauge(float64(s.Views.Process.Open), "process")
		m.gauge(float64(s.Views.Clients.Open), "client")
	}},
	{"view_oldest_seconds", "Age of the oldest open view.", []string{"holder"}, func(m sink, s *scrape) {
		m.gauge(s.Views.Process.Oldest.Seconds(), "process")
		m.gauge(s.Views.Clients.Oldest.Seconds(), "client")
	}},
	{"scheduler_delay_seconds", "How long goroutines wait for a CPU; 0 unless the process is out of CPU.", nil,
		func(m sink, s *scrape) { m.gauge(s.SchedulerDelay.Seconds()) }},
	{"lease_overdue_seconds", "Time since the oldest lease expired whose keys are not yet deleted.", nil,
		func(m sink, s *scrape) { m.gauge(s.LeaseOverdue.Seconds()) }},
	{"watches", "Open watches, including watches by clients.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.Watches)) }},
	{"connections", "Open connections to or from nodes and clients.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.Connections)) }},
	{"client_connections", "Open connections from clients.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.Clients.Connections)) }},
	{"client_connections_refused_total", "Client connections refused at the connection limit.", nil,
		func(m sink, s *scrape) { m.counter(s.Clients.Refused) }},
	{"client_denied_total", "Client reads and writes denied for lack of permission.", nil,
		func(m sink, s *scrape) { m.counter(s.Clients.Denied) }},
	{"client_memory_bytes", "Requests of clients, and replies to them, that are held in memory.", nil,
		func(m sink, s *scrape) { m.gauge(float64(s.Clients.Memory)) }},
	{"snapshot_transfer_bytes", "Bytes sent or received so far in a snapshot transfer.", []string{"peer", "direction"},
		func(m sink, s *scrape) {
			for key, t := range s.transfers() {
				m.gauge(float64(t.Bytes), key.peer, key.direction)
			}
		}},
	{"snapshot_transfer_size_bytes", "Estimated total size of a snapshot transfer.", []string{"peer", "direction"},
		func(m sink, s *scrape) {
			for key, t := range s.transfers() {
				m.gauge(float64(t.Total), key.peer, key.direction)
			}
		}},
}

// scrape is what a node reports at one moment.
type scrape struct {
	skiff.Stats
	latencies skiff.Latencies
}

func (s *scrape) voters() (n int) {
	for _, p := range s.Peers {
		if p.Voter {
			n++
		}
	}
	return n
}

// knowsDisk reports whether DiskFree is valid. It is 0 both if it is unknown and if the disk is full.
// The gauge must not disappear in the second case, or its alert would resolve.
func (s *scrape) knowsDisk() bool {
	return s.DiskFree > 0 || runtime.GOOS == "linux" && s.LogStore != "memory"
}

type transferKey struct{ peer, direction string }

// transfers returns only the latest snapshot transfer for each peer and direction, because two
// metrics must not have the same labels.
func (s *scrape) transfers() map[transferKey]skiff.SnapshotTransfer {
	latest := map[transferKey]skiff.SnapshotTransfer{}
	for _, t := range s.SnapshotTransfers {
		direction := "sending"
		if t.Receiving {
			direction = "receiving"
		}
		latest[transferKey{t.Peer, direction}] = t
	}
	return latest
}
