package snapshot_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A transfer may burst to make up for pauses. On a slow link, that must not delay the writes that
// share the link. All times are virtual.
func TestWritesDuringTransferOnSlowLink(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const size, bandwidth = 4 << 20, 1 << 20
	for name, rate := range map[string]int64{"default rate": 0, "half of the bandwidth": bandwidth / 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				l := clustertest.NewLaggard(t, size, func(o *skiff.Options) { o.TransferRate, o.TrailingBytes = rate, 100<<10 })
				receiving := l.Node(l.Away).Subscribe(100)
				l.Net.Heal()
				l.Net.SetLinks(memnet.Link{Delay: 5 * time.Millisecond, Bandwidth: bandwidth})
				clustertest.NextOf[skiff.TransferProgress](t, receiving)

				for range 20 {
					for _, node := range []int{l.Leader, l.Away} {
						start := time.Now()
						l.Put(node, "key")
						if time.Since(start) > 200*time.Millisecond {
							t.Errorf("a write at node %d took %v, want at most 200ms; a round trip takes 10ms",
								node, time.Since(start))
						}
					}
				}
				clustertest.NextOf[skiff.SnapshotReceived](t, receiving)
				l.WantSameState()
			})
		})
	}
}
