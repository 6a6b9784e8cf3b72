package daemon

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
)

const (
	transferTime  = time.Minute      // how long catchingUp makes progress
	checkInterval = 10 * time.Second // how often WhileCatchingUp checks the node
)

// catchingUp is a node that receives a snapshot for transferTime, and then stops making progress.
type catchingUp struct{ since time.Time }

func (catchingUp) State() skiff.State { return skiff.StateFollower }

func (c catchingUp) Stats() skiff.Stats {
	received := int64(min(time.Since(c.since), transferTime))
	return skiff.Stats{SnapshotTransfers: []skiff.SnapshotTransfer{{Receiving: true, Bytes: received}}}
}

func TestServiceManagerWaitsForProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		var extended atomic.Int32
		WhileCatchingUp(ctx, catchingUp{time.Now()}, func() { extended.Add(1) })

		// WhileCatchingUp extends the timeout at each check that finds progress, and at no later one.
		const want = int32(transferTime / checkInterval)
		if got := extended.Load(); got != want {
			t.Errorf("the timeout was extended %d times, want %d: once per %v of a transfer of %v",
				got, want, checkInterval, transferTime)
		}
	})
}
