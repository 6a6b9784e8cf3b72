package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// section is a part of the report. A page quotes it by its name, see publish.go.
type section struct {
	name, title string
	render      func(results) string // returns "" if there are no results for the section
}

var sections = []section{
	{"runs", "Runs", renderRuns},
	{"headline", "Headline figures", renderHeadline},
	{"accuracy", "Accuracy", ofThroughput(renderAccuracy)},
	{"baseline", "Compared with an older commit", ofThroughput(renderBaseline)},
	{"embedded", "In the process", ofThroughput(renderEmbedded)},
	{"tcp", "Over TCP", ofThroughput(renderTCP)},
	{"journaled", "Puts on ext4 with a journal", renderJournaled},
	{"sustained", "Writes with their background work", ofThroughput(renderSustained)},
	{"documents", "Sustained writes of documents", renderDocuments},
	{"reads", "Reads of documents", renderReads},
	{"ordered", "One writer, ordered", renderOrdered},
	{"transactions", "Transactions", ofThroughput(renderTransactions)},
	{"watches", "Watches", ofThroughput(renderWatches)},
	{"locks", "Locks", ofThroughput(renderLocks)},
	{"queue", "Job queues", renderQueue},
	{"distance", "Distant members", renderDistance},
	{"links", "Linked clusters", renderLinks},
	{"sizes", "Snapshots and starts", renderSizes},
	{"failover", "Failover", renderFailovers},
	{"overload", "Overload", renderOverload},
	{"idle", "Idle members", renderIdle},
	{"embedding", "The cost of embedding", renderEmbedding},
	{"large", "A large cluster", renderLarge},
	{"sizing", "Resources of one member", renderSizing},
	{"plots", "Plots", renderPlots},
	{"details", "Latency, CPU time and memory of each case", ofThroughput(renderDetails)},
}

func ofThroughput(render func(throughputResult) string) func(results) string {
	return func(r results) string {
		latest := r.latestThroughput()
		if latest == nil {
			return ""
		}
		return render(*latest)
	}
}

const reportHeading = "# Benchmark results"

// report returns all results as Markdown.
func report(r results) string {
	return paragraphs(reportHeading, renderSections(sections, r))
}

// renderSections returns the selected sections that have results, each with its heading.
func renderSections(selected []section, r results) string {
	var all []string
	for _, s := range selected {
		if text := s.render(r); text != "" {
			all = append(all, "## "+s.title, text)
		}
	}
	return paragraphs(all...)
}

// writeReport writes the full report and the plots for the result files in dir.
func writeReport(dir string) error {
	r, err := loadResults(dir)
	if err != nil {
		return err
	}
	return saveReport(dir, report(r), allPlots(r))
}

// saveReport writes text to report.md in dir, and the plots beside it.
func saveReport(dir, text string, plots []plot) error {
	if err := os.WriteFile(filepath.Join(dir, "report.md"), []byte(text), 0o644); err != nil {
		return err
	}

	for _, p := range plots {
		if err := os.WriteFile(filepath.Join(dir, p.file), []byte(p.svg), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func renderRuns(r results) string {
	t := newTable("part", "date", "commit", "machine", "file system", "minutes", "steal time", "failure")
	for _, run := range r.Runs {
		t.add(run.Part, run.When.Format("2006-01-02"), run.Commit, run.Machine, cmp.Or(run.FileSystem, "not recorded"),
			fmt.Sprintf("%.1f", run.Seconds/60), percent(run.Stolen), strings.Join(strings.Fields(run.Failure), " "))
	}

	if p := r.Pauses; p != nil {
		return paragraphs(t.String(),
			fmt.Sprintf("Before the run, the machine paused busy threads %d times for more than 1 ms in %s: p99.9 %s, longest %s.",
				p.Long, seconds(p.Seconds), fromMicros(p.P999Micros), fromMicros(p.MaxMicros)),
			r.tenfoldNote())
	}
	return paragraphs(t.String(), r.tenfoldNote())
}

func titleOf(system string) string {
	if s, err := systemNamed(system); err == nil {
		return s.title
	}
	return system
}

func renderDistance(r results) string {
	t := newTable("round trip", "workload", "system", "mean", "p99", "mean, in round trips", "p99, in round trips")
	for _, d := range r.Distance {
		t.add(fromMicros(d.RoundTripMicros), d.Workload, titleOf(d.System),
			fromMicros(d.MeanMicros), fromMicros(d.P99Micros),
			sig3(d.MeanMicros/d.RoundTripMicros), sig3(d.P99Micros/d.RoundTripMicros))
	}
	return t.String()
}

func renderLinks(r results) string {
	t := newTable("offered load", "puts per second, both clusters", "replication lag, p50", "p99", "longest")
	for _, l := range r.Links {
		t.add(fmt.Sprintf("%.0f%%", 100*l.Load), sig3(l.PutsPerSecond),
			seconds(l.P50Millis/1e3), seconds(l.P99Millis/1e3), seconds(l.MaxMillis/1e3))
	}
	return t.String()
}

func renderSizes(r results) string {
	t := newTable("system", "keys", "snapshot", "it writes", "start", "peak memory",
		"start after kill -9", "snapshot transfer", "peak memory, receiver / sender")
	for _, s := range r.Sizes {
		var took, memory string
		if x := s.SnapshotTransfer; x.Seconds > 0 {
			took, memory = seconds(x.Seconds), size(x.ReceiverPeakRSSBytes)+" / "+size(x.SenderPeakRSSBytes)
		}
		t.add(titleOf(s.System), count(s.Keys), seconds(s.Snapshot.Seconds), size(s.Snapshot.BytesWritten),
			seconds(s.RestartInOrder.LocalReadSeconds), size(s.RestartInOrder.PeakRSSBytes),
			seconds(s.RestartAfterKill.LocalReadSeconds), took, memory)
	}
	return t.String()
}

func renderFailovers(r results) string {
	t := newTable("system", "leader", "failovers",
		"next write, median", "longest", "gap in the load, median", "longest")
	for _, f := range r.Failovers {
		first, gaps := f.times()
		if len(f.Each) > 0 {
			t.add(titleOf(f.System), f.failure(), count(len(f.Each)),
				seconds(median(first)), seconds(slices.Max(first)), seconds(median(gaps)), seconds(slices.Max(gaps)))
		}
	}
	return t.String()
}

func renderIdle(r results) string {
	t := newTable("system", "after", "role", "CPU, of one core", "resident memory", "without mapped files")
	add := func(system, after string, members []idleMember) {
		for _, role := range []string{"leader", "follower"} {
			if i := slices.IndexFunc(members, func(m idleMember) bool {
				return m.Leader == (role == "leader")
			}); i >= 0 {
				m := members[i]
				t.add(titleOf(system), after, role,
					percent(m.CPUPercent/100), size(m.RSSBytes), size(m.AnonymousRSSBytes))
			}
		}
	}
	for _, i := range r.Idle {
		add(i.System, "the load", i.AfterFill)
		add(i.System, "a restart", i.FreshlyStarted)
	}
	return t.String()
}

func renderEmbedding(r results) string {
	t := newTable("a minimal program with", "binary", "modules", "idle memory")
	for _, e := range r.Embedding {
		t.add(titleOf(e.System), size(e.BinaryBytes), count(e.Modules), size(e.RSSBytes))
	}
	return t.String()
}

func unlessZero(n int) string {
	if n == 0 {
		return ""
	}
	return count(n)
}
