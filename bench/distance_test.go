package main

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// No linearizable read is faster than one round trip, unless members bypass the proxy.
func TestMembersTalkThroughTheDelay(t *testing.T) {
	run := distanceRun{schedule: schedule{Rounds: 1, Slice: 5 * time.Millisecond}, roundTrip: betweenRegions, names: []string{"skiff"}}
	defer func() { run.close() }()
	require.NoError(t, run.open(t.TempDir()))
	var r results
	require.NoError(t, run.measure(t.Context(), "get, follower", &r))
	if got := r.Distance[0]; got.Requests != 4 || got.MeanMicros < micros(betweenRegions) {
		t.Errorf("got %+v, want 4 requests of at least %v", got, betweenRegions)
	}
}

func TestDistanceReport(t *testing.T) {
	got := strings.Join(strings.Fields(report(results{
		Distance: []distanceResult{{
			System:          "etcd",
			Workload:        "get, follower",
			RoundTripMicros: 2000,
			MeanMicros:      3000,
			P99Micros:       5000,
		}},
	})), " ")

	const want = "| 2.00 ms | get, follower | etcd | 3.00 ms | 5.00 ms | 1.50 | 2.50 |"
	if !strings.Contains(got, want) {
		t.Errorf("the report is %q, want %q in it", got, want)
	}
}
