package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// electionClient acknowledges a write after 1 ms. It loses those that start in [stopped, elected).
func electionClient(stopped, elected time.Time) groupClient {
	return groupClient{put: func(ctx context.Context, _, _ []byte) error {
		if now := time.Now(); !now.Before(stopped) && now.Before(elected) {
			<-ctx.Done()
		}
		time.Sleep(ms)
		return ctx.Err()
	}}
}

func TestFirstAckSkipsOldLeaderAndLostWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signaled := time.Now()
		elected := signaled.Add(495 * ms)
		probes := []groupClient{
			electionClient(signaled, signaled.Add(time.Hour)),
			electionClient(signaled.Add(15*ms), elected),
		}
		acked, err := firstAck(t.Context(), probes, func() (bool, error) { return time.Now().After(elected), nil })
		require.NoError(t, err)
		// Writes start every probeInterval. The one at 10 ms reaches the old leader, and is ignored. The
		// first after the election starts at 500 ms, and electionClient takes 1 ms for it.
		if got, want := acked.Sub(signaled), 50*probeInterval+ms; got != want {
			t.Errorf("the failover took %v, want %v", got, want)
		}
	})
}

func TestReportHasBothFailovers(t *testing.T) {
	got := strings.Join(strings.Fields(report(results{
		Failovers: []failovers{
			{System: "etcd", Each: []failoverResult{{Seconds: 1}}},
			{System: "etcd", Frozen: true, Each: []failoverResult{{Seconds: 2}}},
		},
	})), " ")
	for _, want := range []string{"| etcd | killed | 1 | 1.00 s |", "| etcd | frozen | 1 | 2.00 s |"} {
		if !strings.Contains(got, want) {
			t.Errorf("the report is %q, want %q in it", got, want)
		}
	}
}
