package data

import (
	"testing"
	"time"
	_ "time/tzdata" // the machine may have no zone database

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestUndoParsesTimes(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	winter := time.Date(2027, 1, 1, 14, 5, 0, 0, berlin)
	afterSkippedHour := time.Date(2027, 3, 28, 12, 0, 0, 0, berlin)
	inRepeatedHour := time.Date(2027, 10, 31, 1, 20, 0, 0, time.UTC).In(berlin) // 02:20 CET
	nepal := winter.In(time.FixedZone("+0545", (5*60+45)*60))
	for _, test := range []struct {
		now        time.Time
		text, want string // want is in UTC, or empty for an error
	}{
		{now: winter, text: "14:05", want: "2027-01-01 13:05:00"},
		{now: winter, text: "14:05:01", want: "2026-12-31 13:05:01"},
		{now: winter, text: "2027-01-01 14:05", want: "2027-01-01 13:05:00"},
		{now: winter, text: "2027-01-01 14:05:06 CET", want: "2027-01-01 13:05:06"},
		{now: winter, text: "2026-07-01 14:05:06 CEST", want: "2026-07-01 12:05:06"},
		{now: winter, text: "2027-01-01 14:05:06 UTC", want: "2027-01-01 14:05:06"},
		{now: winter, text: "2027-10-31 02:30:00 CEST", want: "2027-10-31 00:30:00"},
		{now: winter, text: "2027-01-01 14:05:06 PST"},
		{now: winter, text: "25:00"},
		{now: nepal, text: "2027-01-01 14:05:06 +0545", want: "2027-01-01 08:20:06"},
		{now: afterSkippedHour, text: "02:30", want: "2027-03-27 01:30:00"},
		{now: inRepeatedHour, text: "02:10", want: "2027-10-31 01:10:00"},
		{now: inRepeatedHour, text: "02:30", want: "2027-10-31 00:30:00"},
	} {
		got := ""
		at, err := parseTime(test.text, test.now)
		if err == nil {
			got = at.UTC().Format(time.DateTime)
		}
		if got != test.want {
			t.Errorf("%q at %v: got %q, %v, want %q", test.text, test.now, got, err, test.want)
		}
	}
}
