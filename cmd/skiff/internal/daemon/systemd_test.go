package daemon

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
)

// catchingUp is a node that receives a snapshot for a minute, and then stops making progress.
type catchingUp struct{ since time.Time }

func (catchingUp) State() skiff.State { return skiff.StateFollower }

func (c catchingUp) Stats() skiff.Stats {
	return skiff.Stats{SnapshotTransfers: []skiff.SnapshotTransfer{{Receiving: true, Bytes: int64(min(time.Since(c.since), time.Minute))}}}
}

func TestServiceManagerWaitsForProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var extended atomic.Int32
		WhileCatchingUp(ctx, catchingUp{time.Now()}, func() { extended.Add(1) })
		if got := extended.Load(); got != 6 {
			t.Errorf("it was given more time %d times", got)
		}
	})
}
