package skiffprom

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// NewMirror returns a collector for a mirror (an asynchronous replica) that runs in this process.
// status must return the latest status passed to [mirror.Options.OnProgress]. If [mirror.Run] has
// failed, set Trouble in that status, or skiff_mirror_up stays 1.
func NewMirror(status func() mirror.Status) prometheus.Collector {
	c := newMirrorCollector(func() []mirror.Status { return []mirror.Status{status()} })
	c.copied = c.describe("copied_bytes", "Bytes that this run has copied.")
	return c
}

// NewMirrors returns a collector for all mirrors into a cluster, whichever process runs them; see
// [mirror.Statuses]. The metrics are the same on all nodes that reach a quorum; other nodes have
// none. Neither has a promoted copy. [NewMirror] uses the same metric names, so a registry can have
// only one of the two collectors:
//
//	skiff_mirror_up{into}                1 while the mirror runs and reaches its source, otherwise 0
//	skiff_mirror_enabled{into}           1 for a stored mirror that is not paused, otherwise 0
//	skiff_mirror_version{into}           the source version that the copy reflects
//	skiff_mirror_behind_versions{into}   versions of the source that the copy does not have yet
//	skiff_mirror_delay_seconds{into}     replication lag
//	skiff_mirror_copying{into}           1 during the initial copy or a repair, otherwise 0
//
// For several clusters in one process, add a label to each cluster's collector; see [NewLinks].
func NewMirrors(db *skiff.DB) prometheus.Collector {
	target := mirror.Cluster(db)
	c := newMirrorCollector(func() []mirror.Status {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		all, err := mirror.Statuses(ctx, target)
		if err != nil {
			return nil // for example, the node is not ready, which skiff_ready reports
		}
		return slices.DeleteFunc(all, func(s mirror.Status) bool { return s.Promoted })
	})
	c.enabled = c.describe("enabled", "1 for a stored mirror that is not paused, otherwise 0.")
	return c
}

// newMirrorCollector returns a collector with the metrics that NewMirror and NewMirrors share. It
// calls statuses at each scrape.
func newMirrorCollector(statuses func() []mirror.Status) *mirrorCollector {
	c := &mirrorCollector{statuses: statuses}
	c.up = c.describe("up", "1 while the mirror runs and reaches its source, otherwise 0.")
	c.version = c.describe("version", "The copy is the source at this version.")
	c.behind = c.describe("behind_versions", "Versions of the source that the copy does not have yet.")
	c.delay = c.describe("delay_seconds", "Age of the copy.")
	c.copying = c.describe("copying", "1 during a first copy or a repair, otherwise 0.")
	return c
}

type mirrorCollector struct {
	statuses                            func() []mirror.Status
	all                                 []*prometheus.Desc
	up, version, behind, delay, copying *prometheus.Desc
	enabled, copied                     *prometheus.Desc // nil if this collector lacks the metric
}

// describe creates the descriptor of a metric, and adds it to c.all. The label "into" is the
// mirror's key prefix in the target cluster.
func (c *mirrorCollector) describe(name, help string) *prometheus.Desc {
	d := prometheus.NewDesc("skiff_mirror_"+name, help, []string{"into"}, nil)
	c.all = append(c.all, d)
	return d
}

// Describe implements prometheus.Collector.
func (c *mirrorCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.all {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *mirrorCollector) Collect(ch chan<- prometheus.Metric) {
	for _, s := range c.statuses() {
		into := string(s.Into)
		// Trouble is the error that stalls or has stopped the mirror. Source is empty until it has
		// reached its source for the first time.
		sendGauge(ch, c.up, boolValue(s.Source != "" && s.Stopped.IsZero() && s.Trouble == nil), into)
		sendGauge(ch, c.version, float64(s.Version), into)
		sendGauge(ch, c.behind, float64(max(s.Latest, s.Version)-s.Version), into)
		if !s.Current.IsZero() { // the copy has all writes up to this time
			sendGauge(ch, c.delay, max(time.Since(s.Current).Seconds(), 0), into)
		}
		sendGauge(ch, c.copying, boolValue(s.Copying), into)
		if c.copied != nil {
			sendGauge(ch, c.copied, float64(s.Bytes), into)
		}
		if c.enabled != nil {
			sendGauge(ch, c.enabled, boolValue(s.Name != "" && !s.Paused), into)
		}
	}
}
