package cli

import (
	"fmt"
	"strconv"
	"time"
)

// TimeCell formats a duration for a table. Like the other cell functions, it returns "-" for a
// negative value, which means unknown.
func TimeCell(d time.Duration) string {
	if d < 0 {
		return "-"
	}
	// Round to three significant digits, but to at least microseconds and at most seconds.
	unit := time.Microsecond
	for unit < time.Second && d >= 1000*unit {
		unit *= 10
	}
	return d.Round(unit).String()
}

// NumberCell formats a count for a table, or returns "-" if it is negative (unknown).
func NumberCell(n int64) string {
	if n < 0 {
		return "-"
	}
	return strconv.FormatInt(n, 10)
}

// SizeCell formats a size in binary units, as in "1.5 MiB".
func SizeCell(bytes int64) string {
	const units = "KMGTPE"
	switch {
	case bytes < 0:
		return "-"
	case bytes < 1024:
		return fmt.Sprintf("%d B", bytes)
	}
	value := float64(bytes) / 1024
	unit := 0 // index in units
	for value >= 1000 {
		value /= 1024
		unit++
	}
	return fmt.Sprintf("%.1f %ciB", value, units[unit])
}

// RateCell formats a rate for a table, or returns "-" if it is negative (unknown).
func RateCell(perSecond float64) string {
	if perSecond < 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f", perSecond)
}
