package monitoring

import (
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// rules returns the alerts in deploy/alerts.yaml, as Prometheus reads them.
func rules(t *testing.T) []rulefmt.Rule {
	t.Helper()
	file, err := os.ReadFile("../../deploy/alerts.yaml")
	require.NoError(t, err)
	groups, errs := rulefmt.Parse(file, false, model.UTF8Validation, newParser(), slog.New(slog.DiscardHandler))
	if len(errs) > 0 || len(groups.Groups) != 1 {
		t.Fatalf("the rules have the errors %v, want none, and exactly one group", errs)
	}
	return groups.Groups[0].Rules
}

// The nodes of a test cluster. The first node is the initial leader.
const (
	first  = "/ip4/10.0.0.1/tcp/9490"
	third  = "/ip4/10.0.0.3/tcp/9490"
	fourth = "/ip4/10.0.0.4/tcp/9490"
)

var troubles = map[string]scenario{
	"a healthy cluster": {nodes: 3, lasts: 20 * time.Minute, each: put, certificates: 365 * day},
	"all nodes are down": {
		nodes:   1,
		lasts:   8 * time.Minute,
		prepare: kill(0),
		alerts:  []string{"SkiffNoNodeAnswers critical"},
	},
	"the quorum is lost": {
		nodes:   3,
		lasts:   15 * time.Minute,
		each:    put,
		prepare: kill(1, 2),
		alerts: []string{
			"SkiffNoLeader critical", "SkiffNodeDown warning /ip4/10.0.0.2/tcp/9490", "SkiffNodeDown warning " + third,
			"SkiffWritesFail critical",
		},
	},
	"10% of the writes fail": {
		nodes:    1,
		lasts:    12 * time.Minute,
		writes:   1000,
		failures: 100,
		alerts:   []string{"SkiffWritesFail critical"},
	},
	"1% of the writes fail": {nodes: 1, lasts: 12 * time.Minute, writes: 1000, failures: 10},
	"two writes in five minutes fail, and there are no others": {nodes: 1, lasts: 20 * time.Minute, writes: 2, failures: 2},
	"a client retries during a short outage":                   {nodes: 3, lasts: 10 * time.Minute, prepare: writeDuringOutage},
	"a rolling restart":                                        {nodes: 3, lasts: 10 * time.Minute, prepare: restartAll},
	"a node is in a crash loop": {
		nodes:  3,
		lasts:  10 * time.Minute,
		each:   crashThirdEachMinute,
		alerts: []string{"SkiffNodeRestarts warning " + third},
	},
	"the leader changes all the time": {
		nodes:  3,
		lasts:  16 * time.Minute,
		each:   isolateLeader,
		alerts: []string{"SkiffFrequentElections warning"},
	},
	"the term jumps, as after a restore": {
		nodes:   1,
		lasts:   16 * time.Minute,
		prepare: restartRapidly,
	},
	"two clusters share a job": {
		nodes:   1,
		lasts:   6 * time.Minute,
		prepare: addOtherCluster,
		alerts:  []string{"SkiffSeveralLeaders warning"},
	},
	"a disk fails": {
		nodes:   3,
		lasts:   10 * time.Minute,
		each:    put,
		prepare: failDisk,
		alerts:  []string{"SkiffNodeFailed critical " + third, "SkiffVoterAway warning " + first},
	},
	"a voter is down": {
		nodes:   3,
		lasts:   7 * time.Minute,
		prepare: kill(2),
		alerts:  []string{"SkiffNodeDown warning " + third, "SkiffVoterAway warning " + first},
	},
	"a read replica of embedded nodes is down": {
		nodes:       3,
		readReplica: true,
		lasts:       7 * time.Minute,
		prepare:     kill(3),
		alerts:      []string{"SkiffNodeDown warning " + fourth},
	},
	"a member is removed": {
		nodes:       3,
		readReplica: true,
		lasts:       7 * time.Minute,
		prepare:     func(c *clustertest.Cluster) { c.StopAbruptly(3); c.Leave(0, 3) },
	},
	"a node is partitioned while others write": {
		nodes:   3,
		lasts:   13 * time.Minute,
		prepare: writeWithoutThird,
		alerts:  []string{"SkiffNodeBehind warning " + third, "SkiffVoterAway warning " + first},
	},
	"a busy cluster is scraped at different times": {nodes: 3, lasts: 13 * time.Minute, entryRate: 5000},
	"a rollout of pods":                            {nodes: 3, readReplica: true, lasts: 16 * time.Minute, each: rollPod},
	"a pod crashes, and is replaced": {
		nodes:       3,
		readReplica: true,
		lasts:       13 * time.Minute,
		prepare:     replaceCrashedPod,
		each:        put,
	},
	"a pod cannot join": {
		nodes:   3,
		lasts:   13 * time.Minute,
		prepare: func(c *clustertest.Cluster) { addPod(c, "/ip4/10.0.0.99/tcp/9490") },
		alerts:  []string{"SkiffNodeBehind warning " + fourth},
	},
	"a ready pod applies nothing": {
		nodes:       3,
		readReplica: true,
		lasts:       13 * time.Minute,
		prepare:     dropEntriesToPod,
		each:        wantReadyPod,
		alerts:      []string{"SkiffNodeBehind warning " + fourth},
	},
	"a lost voter has become a cluster of its own": {
		nodes:   3,
		lasts:   2 * time.Minute,
		prepare: func(c *clustertest.Cluster) { splitOffThird(c); c.Net.Heal() },
		alerts:  []string{"SkiffNodeFailed critical " + third},
	},
	"a lost voter has become a cluster that grew": {
		nodes:   3,
		lasts:   2 * time.Minute,
		prepare: growSecondCluster,
		alerts:  []string{"SkiffSplitBrain critical"},
	},
	"a disk is slow": {
		nodes:     1,
		lasts:     11 * time.Minute,
		syncDelay: 1500 * time.Millisecond,
		each:      func(c *clustertest.Cluster) { c.Put(0, "k") },
		alerts:    []string{"SkiffDiskSlow warning " + first},
	},
	"a state is corrupt": {
		nodes:  1,
		lasts:  12 * time.Minute,
		gauges: gauges{"skiff_state_damaged": 1},
		alerts: []string{"SkiffStateDamaged warning " + first},
	},
	"a state is repaired": {
		nodes:   3,
		lasts:   time.Minute,
		prepare: repairThird,
		alerts:  []string{"SkiffStateRepaired warning " + third},
	},
	"less than 1 GiB is free": {
		nodes:  1,
		lasts:  12 * time.Minute,
		gauges: gauges{diskFree: 900 << 20},
		alerts: []string{"SkiffDiskSpaceLow warning " + first},
	},
	"a second copy of the state does not fit": {
		nodes:  1,
		lasts:  12 * time.Minute,
		gauges: gauges{diskFree: 20 << 30, "skiff_state_size_bytes": 30 << 30},
		alerts: []string{"SkiffDiskSpaceLow warning " + first},
	},
	"a large reserve is near": {
		nodes:  1,
		lasts:  12 * time.Minute,
		gauges: gauges{diskFree: 15 << 30, "skiff_disk_reserve_bytes": 10 << 30},
		alerts: []string{"SkiffDiskSpaceLow warning " + first},
	},
	"a large reserve is reached": {
		nodes:  1,
		lasts:  3 * time.Minute,
		gauges: gauges{diskFree: 5 << 30, "skiff_disk_reserve_bytes": 10 << 30},
		alerts: []string{"SkiffDiskSpaceLow critical " + first},
	},
	"the disk is full": {
		nodes:  1,
		lasts:  3 * time.Minute,
		gauges: gauges{diskFree: 0},
		alerts: []string{"SkiffDiskSpaceLow critical " + first},
	},
	"a certificate expires in ten days": {
		nodes:        1,
		lasts:        12 * time.Minute,
		certificates: 10 * day,
		alerts:       []string{"SkiffCertificateExpiring warning " + first},
	},
	"a certificate expires tomorrow": {
		nodes:        1,
		lasts:        12 * time.Minute,
		certificates: day,
		alerts:       []string{"SkiffCertificateExpiring critical " + first, "SkiffCertificateExpiring warning " + first},
	},
	"a TLS file cannot be reloaded": {
		nodes:  1,
		lasts:  7 * time.Minute,
		gauges: gauges{"skiff_tls_reload_failed": 1},
		alerts: []string{"SkiffTLSReloadFailed warning " + first},
	},
	"too few voters for the policy": {
		nodes:   1,
		lasts:   20 * time.Minute,
		prepare: requireFiveVoters,
		alerts:  []string{"SkiffPlacementDegraded warning"},
	},
	"a link and a mirror do not run": {
		nodes:   1,
		lasts:   6 * time.Minute,
		prepare: addLinkAndMirror(false /* paused */),
		alerts:  []string{"SkiffLinkStalled warning", "SkiffMirrorStalled warning"},
	},
	"a link and a mirror are paused": {nodes: 1, lasts: 6 * time.Minute, prepare: addLinkAndMirror(true /* paused */)},
	"a link and a mirror run":        {nodes: 3, lasts: 12 * time.Minute, prepare: replicateFromOtherCluster},
	"a snapshot is not released": {
		nodes:   1,
		lasts:   32 * time.Minute,
		prepare: leakSnapshot,
		alerts:  []string{"SkiffViewLeaked warning " + first},
	},
}

// Each scenario fires its alerts and no others. Healthy clusters in the same Prometheus neither
// mask these alerts nor fire any.
func TestAlertsFire(t *testing.T) {
	t.Parallel()
	all, covered := rules(t), map[string]bool{}

	for name, test := range troubles {
		for _, alert := range test.alerts {
			covered[strings.Join(strings.Fields(alert)[:2], " ")] = true
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fired := test.observe(t).fired(t, all)
			for _, c := range troubled {
				if !slices.Equal(fired[c], test.alerts) {
					t.Errorf("%v: %q, want %q", c, fired[c], test.alerts)
				}
				delete(fired, c)
			}
			if len(fired) > 0 {
				t.Errorf("alerts about healthy clusters: %q", fired)
			}
		})
	}

	for _, rule := range all {
		if !covered[nameOf(rule)] {
			t.Errorf("no trouble raises %s", nameOf(rule))
		}
	}
}

// A Prometheus that has never scraped a node still alerts, although it has no job to name.
func TestAlertWithoutAnyMetrics(t *testing.T) {
	t.Parallel()
	s := newScrapes()
	s.times = []time.Time{time.Unix(0, 0), time.Unix(300, 0)}
	if got := s.fired(t, rules(t)); len(got) != 1 || !slices.Equal(got[cluster{}], []string{"SkiffNoNodeAnswers critical"}) {
		t.Errorf("the alerts are %q, want only SkiffNoNodeAnswers critical", got)
	}
}

// The warning about a repair lasts for an hour, also if the node restarts meanwhile.
func TestRepairWarnsForAnHour(t *testing.T) {
	t.Parallel()
	all := rules(t)
	rule := all[slices.IndexFunc(all, func(r rulefmt.Rule) bool { return r.Alert == "SkiffStateRepaired" })]

	restartsLater := func(c *clustertest.Cluster) {
		if s := c.Node(2).Stats(); !s.RepairedAt.IsZero() && s.Uptime >= 15*time.Second { // after one scrape
			c.Stop(2)
			c.Start(2)
		}
	}
	s := scenario{nodes: 3, lasts: time.Minute, prepare: repairThird, each: restartsLater}.observe(t)

	for after, want := range map[time.Duration]int{59 * time.Minute: len(troubled), 61 * time.Minute: 0} {
		if got := s.query(t, newEngine(t), rule.Expr, s.times[0].Add(after)); len(got) != want {
			t.Errorf("after %v: got the alerts %v, want %d", after, got, want)
		}
	}
}

// Each alert has an explanation, and a link to its runbook section.
func TestAlertsAreExplained(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/operations.md")
	require.NoError(t, err)
	var anchors []string
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(string(page), -1) {
		anchors = append(anchors, strings.ReplaceAll(strings.ToLower(heading[1]), " ", "-"))
	}
	for _, rule := range rules(t) {
		anchor, found := strings.CutPrefix(rule.Annotations["runbook_url"],
			"https://github.com/skiffdb/skiff/blob/main/docs/operations.md#")
		if !found || !slices.Contains(anchors, anchor) {
			t.Errorf("%s links to %s, want a heading of docs/operations.md",
				rule.Alert, rule.Annotations["runbook_url"])
		}
		if rule.Annotations["summary"] == "" || rule.Labels["severity"] == "" {
			t.Errorf("%s has no summary or severity", rule.Alert)
		}
	}
}

// The alerts and the dashboard use metrics and labels that exist.
func TestMetricsExist(t *testing.T) {
	t.Parallel()
	s := scenario{nodes: 3, lasts: time.Minute, certificates: day, prepare: func(c *clustertest.Cluster) {
		repairThird(c)
		requireFiveVoters(c)
		replicateFromOtherCluster(c)
	}}.observe(t)
	expressions := slices.Concat(slices.Collect(maps.Values(panels(t, troubled[0])))...)
	for _, rule := range rules(t) {
		expressions = append(expressions, rule.Expr)
	}
	for _, text := range expressions {
		for _, selector := range selectors(t, text) {
			if !s.has(selector) {
				t.Errorf("%s: there is no %s", text, selector)
			}
		}
	}
}

func selectors(t *testing.T, text string) (all []*parser.VectorSelector) {
	t.Helper()
	expr, err := newParser().ParseExpr(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		if selector, ok := node.(*parser.VectorSelector); ok {
			all = append(all, selector)
		}
		return nil
	})
	return all
}

// Each panel shows only the selected cluster, with or without a group, and one panel counts
// elections.
func TestDashboard(t *testing.T) {
	t.Parallel()
	scraped := 0
	s := scenario{nodes: 3, lasts: 7 * time.Minute, certificates: day, entryRate: 5000, each: func(c *clustertest.Cluster) {
		if scraped++; scraped == 24 { // after six minutes
			require.NoError(c.T, c.Node(0).TransferLeadership(clustertest.Context(c.T), third))
		}
	}}.observe(t)

	engine, end := newEngine(t), s.times[len(s.times)-1]
	for _, c := range slices.Concat(troubled, healthy) {
		queries := panels(t, c)
		for _, text := range slices.Concat(slices.Collect(maps.Values(queries))...) {
			for _, selector := range selectors(t, text) {
				for _, one := range s.query(t, engine, selector.String(), end) {
					if (cluster{one.Metric.Get("job"), one.Metric.Get("group")}) != c {
						t.Fatalf("%s selects %s, want only series of %v", text, one.Metric, c)
					}
				}
			}
		}

		if lag := s.query(t, engine, "max("+queries["Log entries behind"][0]+")", end); len(lag) != 1 || lag[0].F != 0 {
			t.Errorf("%v: the lag is %v, want 0", c, lag)
		}

		want := 0.0
		if slices.Contains(troubled, c) {
			want = 1
		}
		if got := s.query(t, engine, queries["Elections"][0], end); len(got) != 1 || got[0].F != want {
			t.Errorf("%v: %v elections, want %v", c, got, want)
		}
	}
}

// A member that is down must show as a gap between the two lines of the panel.
func TestDashboardCountsMembersThatAreDown(t *testing.T) {
	t.Parallel()
	s := scenario{nodes: 3, lasts: time.Minute, prepare: kill(2)}.observe(t)

	engine, end := newEngine(t), s.times[len(s.times)-1]
	queries := panels(t, troubled[0])["Ready nodes"]
	ready, all := s.query(t, engine, queries[0], end), s.query(t, engine, queries[1], end)
	if len(ready) != 1 || ready[0].F != 2 || len(all) != 1 || all[0].F != 3 {
		t.Errorf("%v of %v nodes are ready, want 2 of 3", ready, all)
	}
}

// has reports whether any metric has the name and the label names of a selector, whatever the label
// values.
func (s *scrapes) has(selector *parser.VectorSelector) bool {
	for _, one := range s.series {
		if one.labels.Get(model.MetricNameLabel) == selector.Name &&
			!slices.ContainsFunc(selector.LabelMatchers, func(m *labels.Matcher) bool { return !one.labels.Has(m.Name) }) {
			return true
		}
	}
	return false
}

// panels returns the queries of the dashboard by the panel's title, as Grafana sends them for a cluster.
func panels(t *testing.T, c cluster) map[string][]string {
	t.Helper()
	file, err := os.ReadFile("../../deploy/grafana.json")
	require.NoError(t, err)

	var dashboard struct {
		Panels []struct {
			Title, Description string
			Targets            []struct{ Expr string }
		}
	}
	require.NoError(t, json.Unmarshal(file, &dashboard))

	variables := strings.NewReplacer("$__rate_interval", "5m", "$job", c.job, "$group", c.group)
	all := map[string][]string{}
	for _, panel := range dashboard.Panels {
		if panel.Title == "" || panel.Description == "" || len(panel.Targets) == 0 {
			t.Errorf("the panel %q has no description or no query", panel.Title)
		}
		for _, target := range panel.Targets {
			all[panel.Title] = append(all[panel.Title], variables.Replace(target.Expr))
		}
	}

	if len(all) == 0 {
		t.Error("the dashboard has no queries")
	}
	return all
}
