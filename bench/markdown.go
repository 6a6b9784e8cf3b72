package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// table is a Markdown table. All rows have as many cells as the header.
type table struct {
	header []string
	rows   [][]string
}

func newTable(header ...string) *table { return &table{header: header} }

func (t *table) add(cells ...string) { t.rows = append(t.rows, cells) }

// String pads the cells, so that the table is readable in a terminal too. It leaves out empty
// columns, and returns "" if there are no rows.
func (t *table) String() string {
	if len(t.rows) == 0 {
		return ""
	}

	lines := make([]string, 2+len(t.rows))
	for col, title := range t.header {
		cells := []string{title, "---"}
		for _, row := range t.rows {
			cells = append(cells, row[col])
		}
		if !slices.ContainsFunc(cells[2:], func(cell string) bool { return cell != "" }) {
			continue
		}

		width := 0
		for _, cell := range cells {
			width = max(width, utf8.RuneCountInString(cell))
		}
		cells[1] = strings.Repeat("-", width)
		for i, cell := range cells {
			lines[i] += fmt.Sprintf("| %-*s ", width, cell)
		}
	}

	return strings.Join(lines, "|\n") + "|\n"
}

// paragraphs joins tables and texts with blank lines, and skips empty strings.
func paragraphs(all ...string) string {
	var kept []string
	for _, p := range all {
		if p != "" {
			kept = append(kept, strings.TrimSuffix(p, "\n")+"\n")
		}
	}
	return strings.Join(kept, "\n")
}

// sig3 formats a measured value with three significant digits.
func sig3(x float64) string {
	if x == 0 || math.IsNaN(x) || math.IsInf(x, 0) {
		return fmt.Sprint(x)
	}
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'e', 2, 64), 64) // rounds, and cannot fail
	if math.Abs(x) >= 100 {
		return count(int(x))
	}
	return strconv.FormatFloat(x, 'f', 2-int(math.Floor(math.Log10(math.Abs(x)))), 64)
}

// count formats an exact number with thousands separators.
func count(n int) string {
	if n < 0 {
		return "-" + count(-n)
	}
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", count(n/1000), n%1000)
}

func percent(share float64) string { return fmt.Sprintf("%.1f%%", 100*share) }

func seconds(s float64) string {
	if s < 1 {
		return sig3(s*1e3) + " ms"
	}
	return sig3(s) + " s"
}

func fromMicros(us float64) string { return seconds(us / 1e6) }

// size formats bytes in decimal units.
func size[N int64 | uint64 | float64](bytes N) string {
	switch b := float64(bytes); {
	case b >= 1e9:
		return sig3(b/1e9) + " GB"
	case b >= 1e6:
		return sig3(b/1e6) + " MB"
	default:
		return sig3(b/1e3) + " kB"
	}
}

// String formats a ratio with its interval.
func (e estimate) String() string {
	if !e.hasInterval() {
		return fmt.Sprintf("%.2f", e.median)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", e.median, e.low, e.high)
}

// sig3 formats a measured value with its interval.
func (e estimate) sig3() string {
	if !e.hasInterval() {
		return sig3(e.median)
	}
	return fmt.Sprintf("%s (%s–%s)", sig3(e.median), sig3(e.low), sig3(e.high))
}
