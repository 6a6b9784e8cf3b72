package cli

import (
	"fmt"
	"strconv"
	"time"

	"github.com/skiffdb/skiff/internal/base/bytesize"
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
	if bytes < 0 {
		return "-"
	}
	return bytesize.Format(bytes)
}

// RateCell formats a rate for a table, or returns "-" if it is negative (unknown).
func RateCell(perSecond float64) string {
	if perSecond < 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f", perSecond)
}
