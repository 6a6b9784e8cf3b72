package skiffprom

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

// NewLinks returns a collector for the links (active-active replication) stored in a cluster; see
// [link.Partners]. All nodes report the same links, each from its own, possibly stale, state:
//
//	skiff_link_up{partner}                          1 while the link runs, otherwise 0
//	skiff_link_enabled{partner}                     0 if a person has paused the link, otherwise 1
//	skiff_link_delay_seconds{partner,direction}     replication lag: direction="sent" or "received"
//	skiff_link_behind_versions{partner}             versions of this cluster that the partner does not have yet
//	skiff_link_deletions{partner}                   tombstones kept for clusters that may not have received them
//	skiff_link_conflicts{partner}                   entries that the current run has added to the conflict log
//	skiff_link_refused{partner}                     keys that one of the clusters refuses
//	skiff_link_clocks_seconds{partner}              clock skew: how far the partner's clock is ahead
//	skiff_link_must_compare{partner}                1 if all keys will be compared when the partner is back
//
// A registry refuses duplicate metrics. For several clusters in one process, add a label to each
// cluster's collector, as in the example. For several nodes of one cluster, register only one
// collector.
func NewLinks(db *skiff.DB) prometheus.Collector {
	describe := func(name, help string, more ...string) *prometheus.Desc {
		return prometheus.NewDesc("skiff_link_"+name, help, append([]string{"partner"}, more...), nil)
	}
	return &linkCollector{
		db:        db.WithConsistency(skiff.StaleReads),
		up:        describe("up", "1 while the link runs, otherwise 0."),
		enabled:   describe("enabled", "0 if a person has paused the link, otherwise 1."),
		delay:     describe("delay_seconds", "Replication lag of one direction.", "direction"),
		behind:    describe("behind_versions", "Versions of this cluster that the partner does not have yet."),
		deletions: describe("deletions", "Tombstones that this cluster keeps."),
		conflicts: describe("conflicts", "Entries that the current run has added to the conflict log."),
		refused:   describe("refused", "Keys that one of the clusters refuses."),
		clocks:    describe("clocks_seconds", "Offset of the partner's clock; positive if it is ahead."),
		compare:   describe("must_compare", "1 if all keys will be compared when the partner is back."),
	}
}

// linkCollector exports the stored status of a cluster's links; see [NewLinks].
type linkCollector struct {
	db                                                                         *skiff.DB
	up, enabled, delay, behind, deletions, conflicts, refused, clocks, compare *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *linkCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.up, c.enabled, c.delay, c.behind, c.deletions, c.conflicts, c.refused, c.clocks, c.compare,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *linkCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	partners, err := link.Partners(ctx, c.db)
	if err != nil {
		return // for example, the node is not ready, which skiff_ready reports
	}

	for _, p := range partners {
		sendGauge(ch, c.up, boolValue(p.Running()), p.Name)
		pausedByPerson := p.Paused && (p.PauseReason == "" || p.PauseAcknowledged)
		sendGauge(ch, c.enabled, boolValue(!pausedByPerson), p.Name)

		// Status.A is the direction from this cluster to the partner, and Status.B the reverse.
		// Current is zero while the lag is unknown.
		for direction, progress := range map[string]link.Progress{"sent": p.Status.A, "received": p.Status.B} {
			if !progress.Current.IsZero() {
				sendGauge(ch, c.delay, p.Delay(progress).Seconds(), p.Name, direction)
			}
		}

		sent := p.Status.A
		sendGauge(ch, c.behind, float64(sent.Latest-min(sent.Version, sent.Latest)), p.Name)
		sendGauge(ch, c.deletions, float64(sent.Deletions), p.Name)
		sendGauge(ch, c.conflicts, float64(p.Status.Conflicts), p.Name)
		sendGauge(ch, c.refused, float64(p.Status.Refused), p.Name)
		sendGauge(ch, c.clocks, p.Status.Clocks.Seconds(), p.Name)
		sendGauge(ch, c.compare, boolValue(p.Compare), p.Name)
	}
}
