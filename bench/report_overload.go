package main

import "fmt"

// minOffered is the share of its calls that a phase must offer, or the report marks it.
const minOffered = 0.95

func kibibytes(bytes int) string { return fmt.Sprintf("%d KiB", bytes>>10) }

func (p phaseResult) goodput() (perSecond float64) {
	for _, sample := range p.Goodput {
		perSecond += sample / float64(len(p.Goodput))
	}
	return perSecond
}

// fellBehind reports whether the load generator could not offer the phase's rate.
func (p phaseResult) fellBehind() bool { return float64(p.Offered) < minOffered*float64(p.Due) }

// share formats a rate as a multiple of the capacity.
func (o overloadResult) share(perSecond float64) string {
	return fmt.Sprintf("%.2f", perSecond/o.Capacity.PutsPerSecond)
}

// overloadSizes returns the value sizes that were measured.
func overloadSizes(all []overloadResult) []int {
	return distinct(all, func(o overloadResult) int { return o.ValueBytes })
}

func renderOverload(r results) string {
	plots := overloadPlots(r.Overload)
	return paragraphs(renderOverloadRuns(r.Overload), renderOverloadPhases(r.Overload), linksTo(plots))
}

func renderOverloadRuns(all []overloadResult) string {
	t := newTable("values", "system", "capacity, puts per second", "with callers",
		"peak memory, largest member", "client",
		"latest return after a deadline", "last failure after the overload", "elections")
	for _, o := range all {
		client, lastFailure, overrun := "", "none", 0.0
		if o.CallersPeakBytes > 0 {
			client = size(o.CallersPeakBytes)
		}
		if last := o.Phases[len(o.Phases)-1]; last.Failed > 0 {
			lastFailure = seconds(last.LastFailureSeconds)
		}
		for _, p := range o.Phases {
			overrun = max(overrun, p.OverrunSeconds)
		}

		t.add(kibibytes(o.ValueBytes), titleOf(o.System), sig3(o.Capacity.PutsPerSecond), count(o.Capacity.Callers),
			size(o.MemberPeakBytes), client, seconds(overrun), lastFailure, count(o.Elections))
	}
	return t.String()
}

func renderOverloadPhases(all []overloadResult) string {
	t := newTable("values", "system", "load", "offered", "goodput", "puts per second", "p50", "p99")
	note := ""
	for _, o := range all {
		for _, p := range o.Phases {
			offered, p50, p99 := o.share(float64(p.Offered)/p.Seconds), "", ""
			if p.fellBehind() {
				offered += " †"
				note = fmt.Sprintf("† The load generator fell behind: it skipped over %.0f%% of the calls, which it could not start within %d ms.",
					100*(1-minOffered), maxStartLag.Milliseconds())
			}
			if p.Failed < p.Offered {
				p50, p99 = fromMicros(p.Latency.P50Micros), fromMicros(p.Latency.P99Micros)
			}
			t.add(kibibytes(o.ValueBytes), titleOf(o.System), fmt.Sprint(p.Load), offered,
				o.share(p.goodput()), sig3(p.goodput()), p50, p99)
		}
	}
	return paragraphs(t.String(), note)
}
