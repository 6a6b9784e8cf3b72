package main

import (
	"cmp"
	"fmt"
	"strings"
)

// largeRow is a row of a table that has a column for each size.
type largeRow struct {
	name string
	cell func(largeResult) string
}

// sizeTable returns a table with a column for each size. It omits rows without any figure.
func sizeTable(title string, all []largeResult, rows []largeRow) string {
	t := newTable(title)
	for _, m := range all {
		t.header = append(t.header, size(int64(m.Keys)*recordSize))
	}

	for _, row := range rows {
		cells := []string{row.name}
		for _, m := range all {
			cells = append(cells, row.cell(m))
		}
		if strings.Join(cells[1:], "") != "" {
			t.add(cells...)
		}
	}
	return t.String()
}

// bySize returns a sizeTable with the number of keys, and a note on how they were loaded.
func bySize(all []largeResult, rows []largeRow) string {
	if len(all) == 0 {
		return ""
	}

	keys := largeRow{name: "keys", cell: func(m largeResult) string { return count(m.Keys) }}
	table := sizeTable("keys and values", all, append([]largeRow{keys}, rows...))

	last := all[len(all)-1]
	note := "The keys were loaded in random order."
	if last.Sorted {
		note = "The keys were loaded in ascending order."
	}
	if last.Stopped != "" {
		note += " The load stopped at the last size because " + last.Stopped + "."
	}
	return paragraphs(table, note)
}

func (t throughput) String() string {
	return fmt.Sprintf("%s (p99 %s)", sig3(t.OpsPerSecond), fromMicros(t.P99Micros))
}

// renderLarge renders the durations and rates at each size.
func renderLarge(r results) string {
	steps := bySize(r.Large, []largeRow{
		{"load since the previous size, keys per second", func(m largeResult) string {
			return sig3(m.LoadBatches.OpsPerSecond * batched)
		}},
		{"batch of 100, p99 / longest", func(m largeResult) string {
			return fromMicros(m.LoadBatches.P99Micros) + " / " + fromMicros(m.LoadBatches.MaxMicros)
		}},
		{"batches retried", func(m largeResult) string { return count(m.LoadRetries) }},
		{"compactions after the load", func(m largeResult) string { return seconds(m.BacklogSeconds) }},
		{"random gets per second", func(m largeResult) string { return m.Gets.String() }},
		{"random puts per second", func(m largeResult) string { return m.Puts.String() }},
		{"graceful stop", func(m largeResult) string { return seconds(m.StopSeconds) }},
		{"start after it", func(m largeResult) string { return seconds(m.Restart.Seconds) }},
		{"failover after kill -9", func(m largeResult) string { return seconds(m.Failover.Seconds) }},
		{"start after kill -9", func(m largeResult) string { return seconds(m.Recovery.Seconds) }},
		{"backup without a rate limit", func(m largeResult) string { return seconds(m.Backup.Seconds) }},
	})
	return paragraphs(steps, renderCatchUps(r.Large))
}

// renderSizing renders the disk, memory and CPU usage of one member at each size.
func renderSizing(r results) string {
	cores := func(f footprint) string { return sig3(f.CPUSeconds / f.Seconds) }
	// nil after a failed step
	refill := func(m largeResult) *catchUpResult { return cmp.Or(m.Refill, new(catchUpResult)) }

	return bySize(r.Large, []largeRow{
		{"disk, at rest", func(m largeResult) string { return size(m.DiskBytes) }},
		{"disk, peak during the load", func(m largeResult) string { return size(m.Load.PeakDiskBytes) }},
		{"disk, peak of an empty member receiving a snapshot", func(m largeResult) string {
			return size(refill(m).Member.PeakDiskBytes)
		}},
		{"backup file", func(m largeResult) string { return size(m.BackupBytes) }},
		{"peak memory, load", func(m largeResult) string { return size(m.Load.PeakRSSBytes) }},
		{"peak memory, gets and puts", func(m largeResult) string { return size(m.Serving.PeakRSSBytes) }},
		{"peak memory, start", func(m largeResult) string { return size(m.Restart.PeakRSSBytes) }},
		{"peak memory, start after kill -9", func(m largeResult) string { return size(m.Recovery.PeakRSSBytes) }},
		{"peak memory, backup", func(m largeResult) string { return size(m.Backup.PeakRSSBytes) }},
		{"peak memory, sending a snapshot", func(m largeResult) string { return size(refill(m).Leader.PeakRSSBytes) }},
		{"peak memory, receiving a snapshot", func(m largeResult) string {
			return size(refill(m).Member.PeakRSSBytes)
		}},
		{"CPU time per loaded key", func(m largeResult) string {
			return sig3(1e6*m.Load.CPUSeconds/(m.LoadBatches.OpsPerSecond*batched*m.Load.Seconds)) + " µs"
		}},
		{"cores busy, load", func(m largeResult) string { return cores(m.Load) }},
		{"cores busy, gets and puts", func(m largeResult) string { return cores(m.Serving) }},
		{"cores busy, backup", func(m largeResult) string { return cores(m.Backup) }},
		{"cores busy, receiving a snapshot", func(m largeResult) string { return cores(refill(m).Member) }},
	})
}
