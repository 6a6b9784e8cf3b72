package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// peers maps each variant of Skiff to the systems that are called the same way: in process, or over
// TCP.
var peers = map[string][]string{"skiff": {"dragonboat", "raft"}, "skiff-dial": {"etcd", "nats"}}

// caveats holds the footnote for each system that can have a weaker guarantee; see sameGuarantee.
var caveats = map[string]string{
	"raft": "Raft by hand reads after `VerifyLeader`, which is not linearizable.",
	"nats": "NATS has no linearizable reads and no atomic batches.",
}

func sameGuarantee(system string, w workload) bool {
	switch system {
	case "raft":
		return !w.linearizable
	case "nats":
		return !w.linearizable && !w.atomic
	}
	return true
}

// workload returns the workload of the case, or the zero value if this version does not know it.
func (c caseResult) workload() workload {
	w, _ := workloadNamed(c.Workload)
	return w
}

// fastestPeer returns the peer with the same guarantee against which ours has the lowest ratio.
// peer is "" if no such peer ran the case.
func (c caseResult) fastestPeer(ours string) (peer string, ratio estimate) {
	for _, p := range peers[ours] {
		if e, ok := c.ratio(ours, p); ok && sameGuarantee(p, c.workload()) && (peer == "" || e.median < ratio.median) {
			peer, ratio = p, e
		}
	}
	return peer, ratio
}

// column is a column of a table that has a row for each case.
type column struct {
	title string
	cell  func(caseResult) string // "" if the case has no such result
}

// metricColumn returns a column that shows one metric of a system.
func metricColumn(title, system string, cell func(measurement) string) column {
	return column{title, func(c caseResult) string {
		m, ok := c.of(system)
		switch {
		case !ok:
			return ""
		case m.Errors > 0:
			return fmt.Sprintf("%s (errors: %d)", cell(m), m.Errors)
		}
		return cell(m)
	}}
}

func rate(system string) column {
	return metricColumn(titleOf(system), system, func(m measurement) string { return sig3(median(m.Rates)) })
}

const weaker = "†"

// ratioTo returns a column with the ratio of two systems. It marks a weaker guarantee, and shows
// the fastest peer with the same guarantee in bold.
func ratioTo(ours, other string) column {
	return column{"÷ " + titleOf(other), func(c caseResult) string {
		e, ok := c.ratio(ours, other)
		fastest, _ := c.fastestPeer(ours)
		switch {
		case !ok:
			return ""
		case !sameGuarantee(other, c.workload()):
			return e.String() + " " + weaker
		case other == fastest:
			return "**" + e.String() + "**"
		}
		return e.String()
	}}
}

// byCase returns a table of the selected cases. It omits cases whose cells are all empty.
func (r throughputResult) byCase(selected func(caseResult) bool, columns ...column) string {
	t := newTable("case", "callers")
	for _, col := range columns {
		t.header = append(t.header, col.title)
	}

	for _, c := range r.Cases {
		cells := []string{c.Workload, count(c.Callers)}
		for _, col := range columns {
			cells = append(cells, col.cell(c))
		}
		if selected(c) && strings.Join(cells[2:], "") != "" {
			t.add(cells...)
		}
	}
	return t.String()
}

func about(topics ...topic) func(caseResult) bool {
	return func(c caseResult) bool { return slices.Contains(topics, c.workload().topic) }
}

// withLegend appends a legend to a table of rates and ratios, including the footnotes of the marked
// systems.
func withLegend(table string, marked ...string) string {
	if table == "" {
		return ""
	}

	var legend strings.Builder
	legend.WriteString("Operations per second. ÷ is Skiff's rate divided by the other's, with its 95% confidence interval.")
	if strings.Contains(table, "**") {
		legend.WriteString(" Bold: the fastest peer with the same guarantee.")
	}
	if strings.Contains(table, weaker) {
		legend.WriteString("\n" + weaker + " A weaker guarantee.")
		for _, system := range marked {
			legend.WriteString(" " + caveats[system])
		}
	}
	return paragraphs(table, legend.String())
}

// headlineLoss is a case in which Skiff is slower than a peer. README shows it too.
var headlineLoss = benchCase{Workload: "stale get, ten times the data", Callers: 64}

// headlineTitles names the workloads for README, whose reader has not seen the method.
var headlineTitles = map[string]string{
	"get, leader":                "linearizable get",
	"put, leader":                "put",
	headlineTransaction.Workload: "transaction on two keys",
	headlineLoss.Workload:        "random stale get, beyond the caches",
}

// renderHeadline renders README's picture and table.
func renderHeadline(r results) string {
	return paragraphs(headlinePlot(r).link(), headlineTable(r.latestCases()))
}

// headlineTable has the cases that the picture lacks, with plain ratios.
func headlineTable(cases []caseResult) string {
	t := newTable("operation", "callers", "in the process", "compared", "over TCP", "compared")
	for _, c := range cases {
		embedded, dial := rate("skiff").cell(c), rate("skiff-dial").cell(c)
		if c.inHeadlineTable() && embedded+dial != "" {
			t.add(headlineTitles[c.Workload], count(c.Callers),
				embedded, plainRatio("skiff").cell(c), dial, plainRatio("skiff-dial").cell(c))
		}
	}

	if len(t.rows) == 0 {
		return ""
	}
	const legend = "Operations per second, compared with the fastest measured peer that gives the same guarantee."
	return paragraphs(t.String(), legend)
}

func (c benchCase) inHeadlineTable() bool {
	if slices.Contains(headlineWorkloads, c.Workload) {
		return c.Callers == slices.Min(headlineCallers)
	}
	return c == headlineTransaction || c == headlineLoss
}

// plainRatio returns a column that compares ours with its fastest peer. It claims no difference if
// the confidence interval includes 1.
func plainRatio(ours string) column {
	return column{"compared", func(c caseResult) string {
		peer, e := c.fastestPeer(ours)
		switch {
		case peer == "":
			return ""
		case e.hasInterval() && !e.below(1) && !e.above(1):
			return "on par with " + titleOf(peer)
		}
		return fmt.Sprintf("%.1f× %s", e.median, titleOf(peer))
	}}
}

func renderEmbedded(r throughputResult) string {
	table := r.byCase(about(basic, extreme), rate("skiff"), rate("skiff-4k"), rate("skiff-bolt"),
		rate("dragonboat"), rate("raft"), rate("goleveldb"),
		ratioTo("skiff", "skiff-4k"), ratioTo("skiff", "dragonboat"), ratioTo("skiff", "raft"),
		ratioTo("skiff", "control"))
	return paragraphs(withLegend(table, "raft"), r.tally("skiff"))
}

func renderTCP(r throughputResult) string {
	table := r.byCase(about(basic, extreme), rate("skiff-dial"), rate("etcd"), rate("nats"),
		ratioTo("skiff-dial", "etcd"), ratioTo("skiff-dial", "nats"))
	return paragraphs(withLegend(table, "nats"), r.tally("skiff-dial"))
}

// tally counts the cases in which Skiff is faster or slower, judged by their confidence intervals.
func (r throughputResult) tally(ours string) string {
	var cases, faster, slower int
	for _, c := range r.Cases {
		peer, e := c.fastestPeer(ours)
		if peer == "" || !e.hasInterval() || !about(basic, extreme)(c) {
			continue
		}

		cases++
		switch {
		case e.above(1):
			faster++
		case e.below(1):
			slower++
		}
	}

	if cases == 0 {
		return ""
	}
	return describeTally(cases, faster, slower)
}

// describeTally leaves out each count of zero.
func describeTally(cases, faster, slower int) string {
	var outcomes []string
	add := func(outcome string, n int) {
		if n > 0 {
			outcomes = append(outcomes, fmt.Sprintf("%s in %d", outcome, n))
		}
	}

	add("faster", faster)
	add("slower", slower)
	add("on par (the interval includes 1)", cases-faster-slower)
	return fmt.Sprintf("Against the fastest peer with the same guarantee, Skiff is %s of %d cases.",
		joinWithAnd(outcomes), cases)
}

// joinWithAnd returns "a, b and c".
func joinWithAnd(items []string) string {
	last := len(items) - 1
	if last < 1 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}

func renderSustained(r throughputResult) string {
	var columns []column
	for _, name := range []string{"skiff", "dragonboat", "raft", "skiff-dial", "etcd", "nats"} {
		columns = append(columns, metricColumn(titleOf(name), name, func(m measurement) string {
			return sig3(m.sustained())
		}))
	}

	table := r.byCase(func(c caseResult) bool {
		return c.Workload == "put, leader" || c.Workload == "batch of 100, leader"
	}, columns...)
	if table == "" {
		return ""
	}
	return paragraphs(table,
		"Mean operations per second, if the time in which a system finishes its background work counts too.")
}

// againstEtcd are the columns of the cases that only Skiff and etcd can run.
func againstEtcd() []column {
	return []column{rate("skiff"), rate("skiff-dial"), rate("etcd"),
		{"Skiff ÷ etcd", ratioTo("skiff", "etcd").cell}, {"`Dial` ÷ etcd", ratioTo("skiff-dial", "etcd").cell}}
}

func renderLocks(r throughputResult) string {
	return withLegend(r.byCase(about(locking), againstEtcd()...))
}

func renderTransactions(r throughputResult) string {
	return withLegend(r.byCase(about(transacting), againstEtcd()...))
}

func renderWatches(r throughputResult) string {
	var latency, memory []column
	for _, name := range []string{"skiff", "skiff-dial", "etcd"} {
		latency = append(latency, metricColumn(titleOf(name)+", p50 / p99", name, func(m measurement) string {
			return fromMicros(m.Latency.P50Micros) + " / " + fromMicros(m.Latency.P99Micros)
		}))
		memory = append(memory, metricColumn(titleOf(name)+", memory per watcher", name, func(m measurement) string {
			if m.BytesPerWatcher == 0 {
				return ""
			}
			return size(m.BytesPerWatcher)
		}))
	}

	return paragraphs(
		withLegend(r.byCase(about(watching), againstEtcd()...)),
		r.byCase(about(watching), append(latency, memory...)...),
	)
}

// ratesAndCPU returns a table of the rates of all cases, and one of their CPU times. Both compare
// Skiff with a peer, and with the baseline if it ran.
func (r throughputResult) ratesAndCPU(peer string) string {
	var rates, cpu []column
	for _, name := range []string{"skiff", "skiff-dial", peer} {
		rates = append(rates, rate(name))
		cpu = append(cpu, metricColumn(titleOf(name), name, func(m measurement) string { return sig3(m.cpuMicros()) }))
	}

	for _, pair := range []struct{ title, ours, other string }{
		{"Skiff ÷ " + titleOf(peer), "skiff", peer},
		{"`Dial` ÷ " + titleOf(peer), "skiff-dial", peer},
		{"Skiff ÷ " + r.Baseline, "skiff", "baseline"},
		{"`Dial` ÷ " + r.Baseline, "skiff-dial", "baseline-dial"},
	} {
		rates = append(rates, column{pair.title, ratioTo(pair.ours, pair.other).cell})
		cpu = append(cpu, column{pair.title, func(c caseResult) string { return c.cpuRatio(pair.ours, pair.other) }})
	}

	all := func(caseResult) bool { return true }
	return paragraphs(withLegend(r.byCase(all, rates...)), r.byCase(all, cpu...),
		"Mean CPU time per operation in µs, of all members and callers. Here a ratio below 1 is in Skiff's favor.")
}

// cpuRatio returns the ratio of two systems' CPU times per operation, or "" unless both ran the case.
func (c caseResult) cpuRatio(a, b string) string {
	ma, hasA := c.of(a)
	mb, hasB := c.of(b)
	if !hasA || !hasB {
		return ""
	}
	return fmt.Sprintf("%.2f", ma.cpuMicros()/mb.cpuMicros())
}

// renderAccuracy renders how far the ratio of Skiff to the control is from 1, and how much CPU the
// waiting systems used.
func renderAccuracy(r throughputResult) string {
	var off []float64
	var intervals, excluded int
	var waiting []float64 // cores, by case
	for _, c := range r.Cases {
		if e, ok := c.ratio("skiff", "control"); ok {
			off = append(off, math.Abs(e.median-1))
			if e.hasInterval() {
				intervals++
			}
			if e.below(1) || e.above(1) {
				excluded++
			}
		}

		var cores float64
		for _, m := range c.Systems {
			if m.WaitSeconds > 0 && len(c.Systems) > 1 {
				cores += m.WaitCPUSeconds / m.WaitSeconds
			}
		}
		waiting = append(waiting, cores)
	}

	t := newTable("check", "result")
	t.add("rounds × slice, seed", fmt.Sprintf("%d × %v, %d", r.Schedule.Rounds, r.Schedule.Slice, r.Schedule.Seed))
	t.add("keys", count(r.Keys))
	if len(off) > 0 {
		t.add("distance of Skiff ÷ control from 1, median case", percent(median(off)))
		t.add("the same, worst case", percent(slices.Max(off)))
		t.add("intervals of Skiff ÷ control that exclude 1", fmt.Sprintf("%d of %d", excluded, intervals))
	}
	if len(waiting) > 0 {
		t.add("CPU of a case's systems while they wait, median / worst case",
			percent(median(waiting))+" / "+percent(slices.Max(waiting))+" of one core")
	}
	return t.String()
}

func renderBaseline(r throughputResult) string {
	if r.Baseline == "" {
		return ""
	}

	slower := 0
	versus := func(ours, old string) column {
		return column{"÷ " + r.Baseline, func(c caseResult) string {
			e, ok := c.ratio(ours, old)
			if ok && e.below(1) {
				slower++
				return e.String() + " **slower**"
			}
			return ratioTo(ours, old).cell(c)
		}}
	}

	table := r.byCase(func(caseResult) bool { return true }, rate("skiff"), versus("skiff", "baseline"),
		rate("skiff-dial"), versus("skiff-dial", "baseline-dial"), ratioTo("skiff", "control"))
	return paragraphs(table,
		fmt.Sprintf("Intervals entirely below 1: %d. By chance, one in 40 is, and more if a process has an unlucky layout. "+
			"Measure those cases again in a new run.", slower))
}

func renderDetails(r throughputResult) string {
	t := newTable("case", "callers", "system", "ops/s", "with drains",
		"p50 µs", "p99 µs", "p99.9 µs", "CPU µs/op", "allocs/op", "B/op",
		"peak memory", "leader changes", "errors")
	for _, c := range r.Cases {
		for _, m := range c.Systems {
			ops := float64(m.Ops)
			t.add(c.Workload, count(c.Callers), m.System, sig3(median(m.Rates)), sig3(m.sustained()),
				sig3(m.Latency.P50Micros), sig3(m.Latency.P99Micros), sig3(m.Latency.P999Micros),
				sig3(m.cpuMicros()), sig3(float64(m.Allocs)/ops), sig3(float64(m.AllocBytes)/ops),
				size(m.PeakRSSBytes), unlessZero(m.LeaderChanges), unlessZero(m.Errors))
		}
	}
	return t.String()
}
