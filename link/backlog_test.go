package link_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// A backlog replicates with low priority: other writes to the target go first.
func TestBacklogHasLowPriority(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const write = 10 * time.Millisecond
		from, to := skifftest.New(t, 1).Client(), skifftest.New(t, 1)
		to.SlowDisk(0, write)
		o := link.Options{Prefix: []byte("k")}
		require.NoError(t, link.Sync(t.Context(), from, to.Client(), o))

		catchUp := func() time.Duration {
			for i := range 100 {
				put(t, from, fmt.Sprint("k", i), fmt.Sprintf("%0100000d", time.Now().UnixNano()))
			}
			begun := time.Now()
			require.NoError(t, link.Sync(t.Context(), from, to.Client(), o))
			return time.Since(begun)
		}

		alone := catchUp()

		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for ctx.Err() == nil {
				_ = to.Client().WithContext(ctx).Put([]byte("other"), nil, nil)
			}
		}()

		if d := catchUp(); d < 5*alone {
			t.Errorf("the backlog takes %v beside other writes, and %v without them, want at least 5 times as long beside them",
				d, alone)
		}

		cancel()
		<-ended
	})
}
