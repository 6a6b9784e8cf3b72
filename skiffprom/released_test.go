package skiffprom

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// Dashboards and alerts for a released version work with this one: testdata/released.txt has the names,
// types and labels of its metrics.
func TestMetricsOfReleasedVersions(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	require.NoError(t, node.DB().Cluster().SetPlacement(t.Context(), skiff.Placement{Voters: 3}))
	require.NoError(t, link.SetPartner(t.Context(), node.DB(), link.Partner{
		Name:  "paris",
		Nodes: []string{"/ip4/127.0.0.1/tcp/1"},
	}))

	golden.Released(t, "testdata/released.txt", offered(t,
		New(node), transfer{New(node).(*collector)}, NewLinks(node.DB()),
		NewMirror(func() mirror.Status { return mirror.Status{Current: time.Now()} })))
}

// A program can add any label to a collector that the collector does not use itself. So a new label
// name would make that program's registration fail, unless it has the prefix skiff_.
func TestLabelNamesArePinned(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	for name, test := range map[string]struct {
		collector prometheus.Collector
		labels    string
	}{
		"New":        {New(node), "consistency direction go_version holder node outcome peer state version voter"},
		"NewLinks":   {NewLinks(node.DB()), "direction partner"},
		"NewMirrors": {NewMirrors(node.DB()), "into"},
		"NewMirror":  {NewMirror(func() mirror.Status { return mirror.Status{} }), "into"},
	} {
		if got := strings.Join(labelNames(test.collector), " "); got != test.labels {
			t.Errorf("%s has the labels %q, want %q; begin new ones with skiff_", name, got, test.labels)
		}
	}

	registry := prometheus.NewPedanticRegistry()
	prometheus.WrapRegistererWith(prometheus.Labels{"member": "a"}, registry).MustRegister(New(node))
	if _, err := registry.Gather(); err != nil {
		t.Error(err)
	}
}

// labelLists finds the constant and the variable labels in the text of a description.
var labelLists = regexp.MustCompile(`constLabels: {(.*)}, variableLabels: {(.*)}}$`)

// labelNames returns the sorted names of a collector's labels, except those with the prefix skiff_.
func labelNames(c prometheus.Collector) (names []string) {
	descriptions := make(chan *prometheus.Desc, 100)
	c.Describe(descriptions)
	close(descriptions)

	for d := range descriptions {
		lists := labelLists.FindStringSubmatch(d.String())
		for pair := range strings.SplitSeq(lists[1]+","+lists[2], ",") {
			if name, _, _ := strings.Cut(pair, "="); name != "" && !strings.HasPrefix(name, "skiff_") {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// transfer is a collector for a node that sends and receives snapshots.
type transfer struct{ *collector }

func (c transfer) Collect(ch chan<- prometheus.Metric) {
	transfersOf(c.collector, []skiff.SnapshotTransfer{
		{Peer: "a", Total: 1},
		{Peer: "a", Total: 1, Receiving: true},
	}).Collect(ch)
}

// described finds the name and the labels in the text of a description.
var described = regexp.MustCompile(`fqName: "(\w+)".* variableLabels: ({.*})}$`)

// offered returns the name, type and labels of each metric, and the values of the labels that do not name
// a node, a cluster or a version. A metric that the collectors only describe has no type.
func offered(t *testing.T, collectors ...prometheus.Collector) (lines []string) {
	t.Helper()
	free := []string{"node", "member", "peer", "partner", "into", "version", "go_version"}
	for _, c := range collectors {
		descriptions := make(chan *prometheus.Desc, 100)
		c.Describe(descriptions)
		close(descriptions)
		for d := range descriptions {
			found := described.FindStringSubmatch(d.String())
			if found == nil {
				t.Fatalf("no name in %s", d)
			}
			lines = append(lines, "metric "+found[1]+found[2])
		}

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(c)
		families, err := registry.Gather()
		if err != nil || len(families) == 0 {
			t.Fatalf("%d metrics, %v, want at least one", len(families), err)
		}

		for _, f := range families {
			for _, m := range f.Metric {
				var labels []string
				for _, l := range m.Label {
					label := l.GetName()
					if !slices.Contains(free, label) {
						label = fmt.Sprintf("%s=%q", label, l.GetValue())
					}
					labels = append(labels, label)
				}
				for _, q := range m.GetSummary().GetQuantile() {
					labels = append(labels, fmt.Sprintf("quantile=%q", fmt.Sprint(q.GetQuantile())))
				}
				lines = append(lines, fmt.Sprintf("%s %s{%s}",
					strings.ToLower(f.GetType().String()), f.GetName(), strings.Join(labels, ",")))
			}
		}
	}
	return lines
}
