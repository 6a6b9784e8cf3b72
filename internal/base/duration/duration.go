// Package duration parses and bounds the durations that users give in options, flags and URLs.
package duration

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"
)

// Never is the longest timeout or interval that Skiff computes with. Programs write math.MaxInt64
// for "never", which overflows in the first sum. Never can be multiplied by 29.
const Never = 10 * 365 * 24 * time.Hour

var days = regexp.MustCompile(`[0-9.]+d`)

// Parse is [time.ParseDuration] with the further unit d, a day of 24 hours: 7d, 1.5d, 1d12h.
func Parse(text string) (time.Duration, error) {
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		return time.ParseDuration(text) // 0, or its error for a missing unit
	}
	d, err := time.ParseDuration(days.ReplaceAllStringFunc(text, inHours))
	if err != nil {
		return 0, fmt.Errorf("invalid duration %.100q; use the units d, h, m, s and ms, as in 7d or 1h30m, up to 292 years", text)
	}
	return d, nil
}

// inHours converts a number of days, such as "1.5d", to hours. It returns invalid input unchanged,
// so that the caller's parser rejects it.
func inHours(days string) string {
	d, err := time.ParseDuration(days[:len(days)-1] + "h")
	if err != nil || d > math.MaxInt64/24 {
		return days
	}
	return (24 * d).String()
}
