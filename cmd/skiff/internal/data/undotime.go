package data

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/duration"
)

// timeFlag is a flag with a time or an age.
type timeFlag struct{ at time.Time }

func (*timeFlag) String() string { return "" }
func (*timeFlag) Type() string   { return "time" }

func (f *timeFlag) Set(text string) (err error) {
	f.at, err = parseTime(text, time.Now())
	return err
}

// parseTime parses an age or a time. The local zone is that of now.
func parseTime(text string, now time.Time) (time.Time, error) {
	if age, err := duration.Parse(text); err == nil {
		return now.Add(-age.Abs()), nil
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil {
		return at, nil
	}

	for _, clockLayout := range []string{"15:04", time.TimeOnly} {
		if clock, err := time.Parse(clockLayout, text); err == nil {
			return lastOccurrence(clock, now), nil
		}
		layout := time.DateOnly + " " + clockLayout
		if at, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return at, nil
		}
		if words := strings.Fields(text); len(words) == 3 {
			if wall, err := time.Parse(layout, words[0]+" "+words[1]); err == nil {
				return inNamedZone(wall, words[2], now.Location())
			}
		}
	}

	return time.Time{}, fmt.Errorf("want an age such as 15m, or a time such as %s, '%s' or %s",
		now.Format("15:04"), now.Format("2006-01-02 15:04"), now.Format(time.RFC3339))
}

// lastOccurrence returns the latest time up to now at which the local clock showed a time of day.
func lastOccurrence(clock, now time.Time) time.Time {
	for day := now.Day(); ; day-- {
		wall := time.Date(now.Year(), now.Month(), day, clock.Hour(), clock.Minute(), clock.Second(), 0, time.UTC)
		for _, at := range slices.Backward(occurrences(wall, now.Location())) {
			if !at.After(now) {
				return at
			}
		}
	}
}

// inNamedZone resolves a wall-clock time with a zone's abbreviation. time.Parse would read a foreign
// abbreviation as UTC, and refuse one such as +0545.
func inNamedZone(wall time.Time, zone string, local *time.Location) (time.Time, error) {
	if zone == "UTC" {
		return wall, nil
	}
	for _, at := range occurrences(wall, local) {
		if at.Format("MST") == zone {
			return at, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is neither UTC nor the local zone at that time; give its offset, as in 2027-01-01T14:05:00-05:00",
		zone)
}

// occurrences returns, in order, the times at which a zone's clocks show wall, which is given as UTC.
// When daylight saving time begins or ends, there can be none or two.
func occurrences(wall time.Time, zone *time.Location) (times []time.Time) {
	for _, days := range []int{-1, 1} {
		_, offset := wall.AddDate(0, 0, days).In(zone).Zone()
		at := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := at.Zone(); actual == offset {
			times = append(times, at)
		}
	}
	return slices.CompactFunc(times, time.Time.Equal)
}
