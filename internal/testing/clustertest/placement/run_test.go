package placement_test

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The leader needs 8 s to store the removal. A deadline of ten seconds would allow 7.5 s.
func TestRunGivesALeavingVoterMoreTime(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		timing := skiff.Timing{HeartbeatTimeout: 10 * time.Second} // so that the leader stays
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = timing }))
		const address = "/dns/voter.test/tcp/9490"
		node, err := skiff.New(address, skiff.Options{
			InMemory:    true,
			Join:        []string{c.Address(0)},
			LeaveOnStop: true,
			Timing:      timing,
			Transport:   c.Transport(address),
		})
		require.NoError(t, err)
		warnings := node.Subscribe(16, skiff.KindWarning)

		require.NoError(t, node.Run(t.Context(), func(ctx context.Context) error {
			err := node.WaitReady(ctx)
			time.Sleep(time.Minute) // for its promotion
			c.SlowDisk(0, 8*time.Second)
			return err
		}))
		c.HealDisk(0)

		for warning := range warnings.C {
			t.Errorf("got %v, want the node to leave without a warning", warning)
		}
	})
}
