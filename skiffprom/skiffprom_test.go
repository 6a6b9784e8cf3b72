package skiffprom

import (
	"context"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
)

func startNode(t *testing.T) *skiff.Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)

	node, err := skiff.New("/unix/"+filepath.Join(testmode.SocketDir(t), "node"), skiff.Options{InMemory: true})
	require.NoError(t, err)
	require.NoError(t, node.Start(ctx))
	t.Cleanup(func() {
		if err := node.Stop(ctx); err != nil {
			t.Error(err)
		}
	})

	require.NoError(t, node.WaitReady(ctx))
	return node
}

// gather lints all metrics, and returns them by name and labels.
func gather(t *testing.T, collectors ...prometheus.Collector) map[string]*dto.Metric {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collectors...)
	problems, err := testutil.GatherAndLint(registry)
	if err != nil || len(problems) > 0 {
		t.Fatalf("got the problems %v, %v, want none", problems, err)
	}

	families, err := registry.Gather()
	require.NoError(t, err)
	metrics := map[string]*dto.Metric{}
	for _, f := range families {
		for _, m := range f.Metric {
			name := f.GetName()
			for _, l := range m.Label {
				if l.GetName() != "node" {
					name += " " + l.GetValue()
				}
			}
			metrics[name] = m
		}
	}
	return metrics
}

func value(m *dto.Metric) float64 {
	switch {
	case m.GetCounter() != nil:
		return m.GetCounter().GetValue()
	case m.GetSummary() != nil:
		return float64(m.GetSummary().GetSampleCount())
	case m.GetHistogram() != nil:
		return float64(m.GetHistogram().GetSampleCount())
	}
	return m.GetGauge().GetValue()
}

func TestMetricsMatchStats(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	node := startNode(t)
	db := node.DB()
	for range 3 {
		require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
	}
	for range 2 {
		if _, err := db.WithConsistency(skiff.StaleReads).Get([]byte("k"), nil); err != nil {
			t.Fatal(err)
		}
	}
	view, err := db.GetSnapshot()
	require.NoError(t, err)
	defer view.Release()

	require.NoError(t, db.Cluster().SetPlacement(t.Context(), skiff.Placement{Voters: 3}))
	for node.Stats().Placement.Degraded == "" { // until the leader has looked at the members
		time.Sleep(10 * time.Millisecond)
	}

	got, s := gather(t, New(node)), node.Stats()
	for name, want := range map[string]float64{
		"skiff_state leader": 1, "skiff_state follower": 0, "skiff_ready": 1,
		"skiff_term": float64(s.Term), "skiff_feature_level": float64(s.FeatureLevel),
		"skiff_placement_changes_total": 0, "skiff_placement_degraded": 1,
		"skiff_members true": 1, "skiff_members false": 0,
		"skiff_log_last_index": float64(s.LastIndex), "skiff_log_commit_index": float64(s.CommitIndex),
		"skiff_applied_index": float64(s.AppliedIndex), "skiff_snapshot_index": float64(s.SnapshotIndex),
		"skiff_log_size_bytes": float64(s.LogSize), "skiff_state_size_bytes": float64(s.StateSize),
		"skiff_writes_total ok": 4, "skiff_writes_total unknown": 0, "skiff_writes_abandoned_total unknown": 0,
		"skiff_reads_total stale ok": 2, "skiff_reads_total lease failed": 0,
		"skiff_write_duration_seconds": 4, "skiff_read_duration_seconds": 3, // with GetSnapshot
		"skiff_write_latency_seconds": 4, "skiff_read_latency_seconds": 3, "skiff_reached_voters": 1,
		"skiff_peer_info " + node.Address() + " true": 1,
		"skiff_lease_overdue_seconds":                 0, "skiff_connections": float64(s.Connections),
		"skiff_watches": 0, "skiff_views process": 1, "skiff_views client": 0,
	} {
		m := got[name]
		if m == nil || value(m) != want {
			t.Errorf("%s: %v, want %v; there are %v", name, m, want, slices.Sorted(maps.Keys(got)))
		}
	}

	for _, name := range []string{"skiff_write_latency_seconds", "skiff_log_sync_latency_seconds"} {
		h := got[name].GetHistogram()
		if last := h.Bucket[len(h.Bucket)-1]; last.GetUpperBound() != 10 ||
			last.GetCumulativeCount() == 0 || h.GetSampleSum() <= 0 {
			t.Errorf("%s: got %v, want a last bucket of 10 s with samples, and a positive sum", name, h)
		}
	}

	writes := got["skiff_write_duration_seconds"].GetSummary()
	if len(writes.Quantile) == 0 {
		t.Error("the summary of writes has no quantiles")
	}
	for _, q := range writes.Quantile {
		if seconds := q.GetValue(); !(seconds > 0 && seconds < 60) {
			t.Errorf("quantile %v of writes: %v, want more than 0 and less than 60", q.GetQuantile(), seconds)
		}
	}
	if writes.GetSampleSum() != s.Writes.Latency.Sum.Seconds() {
		t.Errorf("sum of the writes: %v, want %v", writes.GetSampleSum(), s.Writes.Latency.Sum)
	}
}

// fromStats collects the metrics whose names begin with one of the prefixes, from given stats.
type fromStats struct {
	*collector
	stats    skiff.Stats
	prefixes []string
}

func (f fromStats) Collect(ch chan<- prometheus.Metric) {
	for i, m := range f.metrics {
		if slices.ContainsFunc(f.prefixes, func(p string) bool { return strings.HasPrefix(m.name, p) }) {
			m.collect(sink{ch, f.descs[i]}, &scrape{Stats: f.stats})
		}
	}
}

func transfersOf(c *collector, transfers []skiff.SnapshotTransfer) prometheus.Collector {
	return fromStats{c, skiff.Stats{SnapshotTransfers: transfers}, []string{"snapshot_transfer_"}}
}

func TestFailedReloadOfTLSFiles(t *testing.T) {
	t.Parallel()
	c := New(startNode(t)).(*collector)
	for reloadError, want := range map[string]float64{"": 0, "line 1 is not a secret": 1} {
		metrics := gather(t, fromStats{c, skiff.Stats{TLSReloadError: reloadError}, []string{"tls_"}})
		if got := value(metrics["skiff_tls_reload_failed"]); got != want {
			t.Errorf("%q: got %v, want %v", reloadError, got, want)
		}
	}
}

// A gauge is absent where its value is unknown, and a full disk is not unknown.
func TestDiskAndCertificate(t *testing.T) {
	t.Parallel()
	const disk, reserve, certificate = "skiff_disk_free_bytes", "skiff_disk_reserve_bytes",
		"skiff_certificate_expiry_timestamp_seconds"
	node := startNode(t)
	full := map[string]float64{}
	if runtime.GOOS == "linux" {
		full[disk], full[reserve] = 0, 0
	}

	for name, test := range map[string]struct {
		stats skiff.Stats
		want  map[string]float64
	}{
		"in memory, without TLS": {node.Stats(), nil},
		"a full disk":            {skiff.Stats{LogStore: "wal"}, full},
		"on disk, with TLS": {
			skiff.Stats{LogStore: "wal", DiskFree: 5 << 30, DiskReserve: 1 << 20, CertificateExpiry: time.Unix(2e9, 0)},
			map[string]float64{disk: 5 << 30, reserve: 1 << 20, certificate: 2e9},
		},
	} {
		got := map[string]float64{}
		for metric, m := range gather(t, fromStats{
			New(node).(*collector),
			test.stats,
			[]string{"disk_", "certificate_"},
		}) {
			got[metric] = value(m)
		}
		if !maps.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}

// One registry can have several nodes. Nodes that are not running have fewer metrics.
func TestMetricsOfStoppedNodes(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	other, err := skiff.New("/ip4/127.0.0.1/tcp/9490", skiff.Options{InMemory: true})
	require.NoError(t, err)
	gather(t, New(node), New(other))

	got := gather(t, New(other))
	if value(got["skiff_state stopped"]) != 1 || value(got["skiff_ready"]) != 0 || got["skiff_log_last_index"] != nil {
		t.Errorf("got %v, want the state stopped, skiff_ready 0 and no skiff_log_last_index",
			slices.Sorted(maps.Keys(got)))
	}
}

// Two overlapping snapshot transfers with the same peer do not result in duplicate metrics.
func TestSnapshotTransfers(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	c := New(node).(*collector)

	ch := make(chan prometheus.Metric, 10)
	transfersOf(c, []skiff.SnapshotTransfer{
		{Peer: "a", Bytes: 5, Total: 10},
		{Peer: "a", Bytes: 1, Total: 12},
		{Peer: "a", Receiving: true, Bytes: 7, Total: 10},
	}).Collect(ch)
	close(ch)

	got := map[string]float64{}
	for m := range ch {
		var out dto.Metric
		require.NoError(t, m.Write(&out))
		name := "of"
		if strings.Contains(m.Desc().String(), "_size_bytes") {
			name = "size"
		}
		for _, l := range out.Label {
			if l.GetName() != "node" {
				name += " " + l.GetValue()
			}
		}
		got[name] = value(&out)
	}

	want := map[string]float64{"of sending a": 1, "size sending a": 12, "of receiving a": 7, "size receiving a": 10}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// Only skiffprom, the command and the examples import Prometheus.
func TestOnlySkiffpromImportsPrometheus(t *testing.T) {
	t.Parallel()
	seen := 0
	err := filepath.WalkDir("..", func(path string, f fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case f.IsDir() && slices.Contains([]string{"../skiffprom", "../cmd", "../examples"}, filepath.ToSlash(path)):
			return filepath.SkipDir
		case f.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}

		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		seen++
		for _, i := range file.Imports {
			if strings.HasPrefix(i.Path.Value, `"github.com/prometheus/`) ||
				strings.HasSuffix(i.Path.Value, `/skiffprom"`) {
				t.Errorf("%s imports %s", path, i.Path.Value)
			}
		}
		return nil
	})
	if err != nil || seen < 50 {
		t.Fatalf("looked at %d files, %v, want at least 50", seen, err)
	}
}

func TestLinks(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	if metrics := gather(t, NewLinks(node.DB())); len(metrics) != 0 {
		t.Errorf("without links: got %v, want no metrics", metrics)
	}

	require.NoError(t, link.SetPartner(t.Context(), node.DB(), link.Partner{
		Name:  "paris",
		Nodes: []string{"/ip4/127.0.0.1/tcp/1"},
	}))
	metrics := gather(t, NewLinks(node.DB()))
	if up := metrics["skiff_link_up paris"]; up == nil || value(up) != 0 {
		t.Errorf("a link that does not run: got %v, want skiff_link_up to be 0", metrics)
	}
	if behind := metrics["skiff_link_behind_versions paris"]; behind == nil || value(behind) == 0 {
		t.Errorf("a partner without anything: got %v, want a nonzero skiff_link_behind_versions", metrics)
	}
}

func TestOnlyAPersonsPauseDisablesALink(t *testing.T) {
	t.Parallel()
	db := startNode(t).DB()
	nodes := []string{"/ip4/127.0.0.1/tcp/1"}
	require.NoError(t, link.SetPartner(t.Context(), db, link.Partner{Name: "paris", Nodes: nodes}))
	require.NoError(t, link.SetPartner(t.Context(), db, link.Partner{Name: "rome", Nodes: nodes, Paused: true}))
	_, err := link.Detach(t.Context(), db)
	require.NoError(t, err)

	metrics := gather(t, NewLinks(db))
	if value(metrics["skiff_link_enabled paris"]) != 1 || value(metrics["skiff_link_enabled rome"]) != 0 {
		t.Errorf("after a restore: got %v, want only paris to be enabled", metrics)
	}

	partners, err := link.Partners(t.Context(), db)
	require.NoError(t, err)
	partners[0].PauseAcknowledged = true
	require.NoError(t, link.SetPartner(t.Context(), db, partners[0].Partner))
	if enabled := value(gather(t, NewLinks(db))["skiff_link_enabled paris"]); enabled != 0 {
		t.Errorf("after a person's pause: skiff_link_enabled is %v, want 0", enabled)
	}
}
