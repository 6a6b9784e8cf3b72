package main

import "fmt"

// catchUpRows are the rows of the table of a member that catches up.
var catchUpRows = []struct {
	name string
	cell func(catchUpResult) string
}{
	{name: "down for", cell: func(r catchUpResult) string { return secondsUnlessZero(r.DownSeconds) }},
	{name: "writes in MiB/s, achieved / offered", cell: func(r catchUpResult) string {
		return sig3(r.WrittenBytesPerSecond/(1<<20)) + " / " + sig3(r.OfferedBytesPerSecond/(1<<20))
	}},
	{name: "snapshot transfers", cell: func(r catchUpResult) string { return count(r.Transfers) }},
	{name: "from its start to the end of the last transfer", cell: func(r catchUpResult) string {
		return secondsUnlessZero(r.TransferSeconds)
	}},
	{name: "from its start until it is in sync", cell: func(r catchUpResult) string {
		if !r.InSync {
			return "not in sync after " + seconds(r.Member.Seconds)
		}
		return seconds(r.Member.Seconds)
	}},
	{name: "longest put / get, during", cell: func(r catchUpResult) string { return r.During.String() }},
	{name: "longest put / get, after", cell: func(r catchUpResult) string {
		if r.After == nil {
			return ""
		}
		return r.After.String()
	}},
	{name: "failed calls", cell: func(r catchUpResult) string { return count(r.FailedCalls) }},
	{name: "elections", cell: func(r catchUpResult) string { return count(r.Elections) }},
	{name: "leader's log, peak", cell: func(r catchUpResult) string { return size(r.PeakLogBytes) }},
	{name: "leader's disk, peak", cell: func(r catchUpResult) string { return size(r.Leader.PeakDiskBytes) }},
}

func renderCatchUps(all []largeResult) string {
	tables := paragraphs(
		renderCatchUp("a member returns, under writes", all, func(m largeResult) *catchUpResult { return m.Outage }),
		renderCatchUp("an empty member, under writes", all, func(m largeResult) *catchUpResult { return m.Refill }),
	)
	if tables == "" {
		return ""
	}
	return paragraphs(tables, `"During" lasts until the end of the last transfer. `+
		`Without a transfer, it lasts until the member is in sync.`)
}

func renderCatchUp(title string, all []largeResult, step func(largeResult) *catchUpResult) string {
	var rows []largeRow
	for _, row := range catchUpRows {
		rows = append(rows, largeRow{name: row.name, cell: func(m largeResult) string {
			if step(m) == nil {
				return ""
			}
			return row.cell(*step(m))
		}})
	}
	return sizeTable(title, all, rows)
}

func (l longestCalls) String() string {
	return fmt.Sprintf("%s / %s", seconds(l.PutSeconds), seconds(l.GetSeconds))
}

func secondsUnlessZero(s float64) string {
	if s == 0 {
		return ""
	}
	return seconds(s)
}
