package cluster

import (
	"errors"
	"maps"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestTopRates(t *testing.T) {
	peer := func(address string, uptime time.Duration, writes, reads uint64) skiff.MemberStatus {
		return skiff.MemberStatus{Address: address, Stats: &skiff.Stats{
			Uptime: uptime,
			Writes: skiff.WriteStats{OK: writes},
			Reads:  skiff.ReadStats{Linearizable: skiff.ReadCounts{OK: reads}, Stale: skiff.ReadCounts{OK: 1}},
		}}
	}
	down := func(address string) skiff.MemberStatus { return skiff.MemberStatus{Address: address} }
	rows := topRows(
		[]skiff.MemberStatus{peer("a", time.Minute, 10, 100), peer("b", time.Minute, 10, 100), down("c"), peer("d", time.Minute, 1, 1)},
		[]skiff.MemberStatus{
			peer("a", time.Minute+2*time.Second, 30, 105), peer("b", time.Second, 5, 5),
			peer("c", time.Hour, 1, 1), down("d"), peer("e", time.Hour, 1, 1),
		},
	)
	for i, want := range [][2]float64{
		{10, 2.5},
		{-1, -1}, // the node was restarted
		{-1, -1}, // the node did not respond last time
		{-1, -1}, // the node does not respond
		{-1, -1}, // a new member
	} {
		if got := [2]float64{rows[i].WritesPerSecond, rows[i].ReadsPerSecond}; got != want {
			t.Errorf("%s: %v, want %v", rows[i].Address, got, want)
		}
	}
}

// Escape sequences are written to terminals only.
func TestTopInPlace(t *testing.T) {
	leader := skiff.MemberStatus{Address: "a", Role: skiff.StateLeader, Connected: true, Stats: &skiff.Stats{}}
	follower := leader
	follower.Address, follower.Role = "b", skiff.StateFollower
	receiving := follower
	receiving.Address, receiving.Stats = "c", &skiff.Stats{SnapshotTransfers: []skiff.SnapshotTransfer{{Peer: "a", Receiving: true}}}
	rows := topRows(nil, []skiff.MemberStatus{leader, follower, receiving, {Address: "d"}})

	for _, live := range []bool{true, false} {
		var out strings.Builder
		s := &screen{e: &cli.Env{Stdout: &out, Stderr: &out}, format: "table", live: live, width: func() int { return 80 }}
		for range 2 {
			require.NoError(t, s.show(rows, nil))
		}
		require.NoError(t, s.show(nil, errors.New("nobody there")))

		if !strings.HasPrefix(lastLine(out.String()), "skiff: nobody there") && !live {
			t.Errorf("got %q, want the error in the last line", out.String())
		}
		if got := strings.Contains(out.String(), "\x1b"); got != live {
			t.Errorf("escape sequences: got %t, want %t: %q", got, live, out.String())
		}
		if !live {
			continue
		}

		if got := strings.Count(out.String(), cursorHome); got != 3 {
			t.Errorf("got %d views, want 3 (2 tables and an error)", got)
		}
		view := strings.Split(out.String(), "\r\n")
		for i, colour := range []string{cursorHome + bold, green, "b", yellow, red} {
			if !strings.HasPrefix(view[i], colour) {
				t.Errorf("line %d: got %q, want the prefix %q", i, view[i], colour)
			}
		}
	}

	if newScreen(&cli.Env{Stdout: &strings.Builder{}, Getenv: func(string) string { return "" }}, "table").live {
		t.Error("got a live screen for output that is not a terminal, want plain output")
	}
}

// Each value is aligned with its heading, and a narrow terminal gets the most important columns.
func TestTopColumns(t *testing.T) {
	row := TopRow{
		Address:         "/ip4/127.0.0.1/tcp/9490",
		Role:            skiff.StateFollower,
		Connected:       true,
		Zone:            "eu-1",
		Lag:             12,
		LagBytes:        1536,
		LastContact:     20 * time.Millisecond,
		Latency:         time.Millisecond,
		Stats:           &skiff.Stats{},
		WritesPerSecond: 12345,
		ReadsPerSecond:  123456,
	}
	row.Stats.Writes.Latency = skiff.Latency{P50: 2 * time.Millisecond, P99: 3 * time.Millisecond}
	row.Stats.Reads.Latency = skiff.Latency{P50: 4 * time.Millisecond, P99: 5 * time.Millisecond}

	narrow := map[string]string{
		"ADDRESS": row.Address, "ROLE": "follower", "LAG": "12",
		"WRITES/S": "12345", "WRITE P99": "3ms", "READS/S": "123456", "READ P99": "5ms",
	}
	wide := map[string]string{
		"ZONE": "eu-1", "CONTACT": "20ms", "LAG BYTES": "1.5 KiB", "LATENCY": "1ms", "WRITE P50": "2ms", "READ P50": "4ms", "TRANSFER": "-",
	}
	maps.Copy(wide, narrow)
	for width, want := range map[int]map[string]string{80: narrow, math.MaxInt: wide} {
		header, cells := fitColumns(topColumns, []TopRow{row}, width)
		values := strings.Split(cells(row), "\t")
		got := map[string]string{}
		for i, name := range strings.Split(header, "\t") {
			got[name] = values[i]
		}
		if !maps.Equal(got, want) {
			t.Errorf("width %d: %v, want %v", width, got, want)
		}
	}
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	return lines[len(lines)-1]
}

// The line below the table shows the most recent slow request on any member, and its slowest phase.
func TestSlowRequestInTop(t *testing.T) {
	member := func(address string, ago time.Duration, r skiff.RequestTimes) TopRow {
		return TopRow{
			Address: address,
			Stats:   &skiff.Stats{SlowRequest: &skiff.LatestSlowRequest{RequestTimes: r, Ago: ago}},
		}
	}
	const s = time.Second
	write := skiff.RequestTimes{Request: "write", Total: 5 * s, Queue: 2 * s, Commit: 3 * s}
	none := []TopRow{{}, {Stats: &skiff.Stats{}}}
	for want, rows := range map[string][]TopRow{
		"": none,
		"slow write: 5s (commit), 3s ago at b": append(none,
			member("a", time.Hour, write), member("b", 3*s, write), member("c", 4*s, write)),
		"slow read: 1m10s (leader), 0s ago at a": {member("a", 0, skiff.RequestTimes{Request: "read", Total: 70 * s, Leader: 70 * s})},
		"slow write: 1s (apply), 0s ago at a":    {member("a", 0, skiff.RequestTimes{Request: "write", Total: s, Apply: s})},
	} {
		if got := slowLine(rows); got != want {
			t.Errorf("%q, want %q", got, want)
		}
		var out strings.Builder
		if err := newScreen(&cli.Env{Stdout: &out, Getenv: func(string) string { return "" }}, "table").show(rows, nil); err != nil ||
			lastLine(out.String()) != want && want != "" {
			t.Errorf("got %v and\n%s\nwant no error and the last line %q", err, out.String(), want)
		}
	}
}
