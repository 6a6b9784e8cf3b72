package monitoring

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skiffprom"
)

// scrapes is an in-memory stand-in for Prometheus' storage.
type scrapes struct {
	times  []time.Time
	series map[model.Fingerprint]*series
	byName map[string][]*series
}

func newScrapes() *scrapes {
	return &scrapes{series: map[model.Fingerprint]*series{}, byName: map[string][]*series{}}
}

type series struct {
	labels  labels.Labels
	samples []chunks.Sample
}

// add appends a sample. It skips a staleness marker that follows another staleness marker.
func (s *series) add(at model.Time, number float64) {
	if n := len(s.samples); n == 0 || !value.IsStaleNaN(number) || !value.IsStaleNaN(s.samples[n-1].F()) {
		s.samples = append(s.samples, sample{int64(at), number})
	}
}

// gather returns the current metrics of nodes.
func gather(t *testing.T, nodes ...*skiff.Node) model.Vector {
	t.Helper()
	registry := prometheus.NewRegistry()
	for _, n := range nodes {
		registry.MustRegister(skiffprom.New(n))
		// These collectors have no label node, and store derives the label instance from it.
		prometheus.WrapRegistererWith(prometheus.Labels{"node": n.Address()}, registry).
			MustRegister(skiffprom.NewLinks(n.DB()), skiffprom.NewMirrors(n.DB()))
	}
	families, err := registry.Gather()
	require.NoError(t, err)
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, families...)
	require.NoError(t, err)
	return samples
}

// cluster holds the labels that identify a cluster. An empty group means that the label is absent.
type cluster struct{ job, group string }

// store adds one scrape of all clusters, with the labels that Prometheus and "skiff serve" add.
func (s *scrapes) store(clusters map[cluster]model.Vector) {
	now := time.Now()
	s.times = append(s.times, now)
	at := model.TimeFromUnixNano(now.UnixNano())

	here := map[model.Fingerprint]bool{}
	for c, samples := range clusters {
		for _, one := range samples {
			metric := one.Metric.Clone()
			metric["job"], metric["instance"] = model.LabelValue(c.job), metric["node"]
			if c.group != "" {
				metric["group"] = model.LabelValue(c.group)
			}

			id := metric.Fingerprint()
			if s.series[id] == nil {
				name := string(metric[model.MetricNameLabel])
				s.series[id] = &series{labels: labelsOf(metric)}
				s.byName[name] = append(s.byName[name], s.series[id])
			}
			s.series[id].add(at, float64(one.Value))
			here[id] = true
		}
	}

	for id, one := range s.series {
		if !here[id] {
			one.add(at, math.Float64frombits(value.StaleNaN)) // staleness marker: queries no longer return the series
		}
	}
}

func labelsOf(m model.Metric) labels.Labels {
	all := map[string]string{}
	for name, value := range m {
		all[string(name)] = string(value)
	}
	return labels.FromMap(all)
}

// sample implements chunks.Sample.
type sample struct {
	at    int64 // in milliseconds
	value float64
}

func (s sample) T() int64                      { return s.at }
func (s sample) ST() int64                     { return 0 }
func (s sample) F() float64                    { return s.value }
func (s sample) H() *histogram.Histogram       { return nil }
func (s sample) FH() *histogram.FloatHistogram { return nil }
func (s sample) Type() chunkenc.ValueType      { return chunkenc.ValFloat }
func (s sample) Copy() chunks.Sample           { return s }

// Querier implements storage.Queryable.
func (s *scrapes) Querier(int64, int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
		found := &found{}
		name := slices.IndexFunc(matchers, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel })
		for _, one := range s.byName[matchers[name].Value] {
			if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(one.labels.Get(m.Name)) }) {
				found.rest = append(found.rest, storage.NewListSeries(one.labels, one.samples))
			}
		}
		return found
	}}, nil
}

// found implements storage.SeriesSet.
type found struct {
	storage.SeriesSet
	rest []storage.Series
	at   storage.Series
}

func (f *found) Next() bool {
	if len(f.rest) == 0 {
		return false
	}
	f.at, f.rest = f.rest[0], f.rest[1:]
	return true
}

func (f *found) At() storage.Series                { return f.at }
func (f *found) Err() error                        { return nil }
func (f *found) Warnings() annotations.Annotations { return nil }

// newParser returns a parser with Prometheus' default options.
func newParser() parser.Parser { return parser.NewParser(parser.Options{}) }

func newEngine(t *testing.T) *promql.Engine {
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: newParser()})
	t.Cleanup(func() { _ = engine.Close() })
	return engine
}

// nameOf returns a name that distinguishes rules which differ only in their severity.
func nameOf(rule rulefmt.Rule) string { return rule.Alert + " " + rule.Labels["severity"] }

// fired evaluates the rules at each scrape, and returns the sorted alerts that Prometheus would
// have sent for each cluster. Each alert is given as its name, its severity and its node, if any.
func (s *scrapes) fired(t *testing.T, rules []rulefmt.Rule) map[cluster][]string {
	t.Helper()
	engine, alerts := newEngine(t), map[cluster][]string{}
	for _, rule := range rules {
		var since map[uint64]time.Time // pending and firing alerts, by the hashes of their labels
		for _, now := range s.times {
			active := map[uint64]time.Time{}
			for _, one := range s.query(t, engine, rule.Expr, now) {
				id := one.Metric.Hash()
				active[id] = cmp.Or(since[id], now)
				c := cluster{one.Metric.Get("job"), one.Metric.Get("group")}
				alert := strings.TrimSpace(nameOf(rule) + " " + one.Metric.Get("node"))
				if now.Sub(active[id]) >= time.Duration(rule.For) && !slices.Contains(alerts[c], alert) {
					alerts[c] = append(alerts[c], alert)
					slices.Sort(alerts[c])
				}
			}
			since = active
		}
	}
	return alerts
}

func (s *scrapes) query(t *testing.T, engine *promql.Engine, expr string, now time.Time) promql.Vector {
	t.Helper()
	query, err := engine.NewInstantQuery(context.Background(), s, nil, expr, now)
	if err != nil {
		t.Fatalf("%s: %v", expr, err)
	}
	defer query.Close()
	vector, err := query.Exec(context.Background()).Vector()
	if err != nil {
		t.Fatalf("%s: %v", expr, err)
	}
	return slices.Clone(vector)
}
