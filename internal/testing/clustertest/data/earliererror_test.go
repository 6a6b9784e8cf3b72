package data_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A caller may cancel a context with an earlier error as its cause. Even if that cause is
// ErrNoLeader, the interrupted write may have been applied.
func TestWriteCanceledByEarlierErrorMayBeApplied(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		c.Net.Freeze(c.Addrs[1])
		c.Net.Freeze(c.Addrs[2])
		ctx, cancel := context.WithCancelCause(c.Ctx)
		time.AfterFunc(time.Second, func() { cancel(fmt.Errorf("get: %w", replica.ErrUnknownLeader)) })
		_, err := c.Nodes[0].Replica.Send(ctx, "", command.EncodeRegister(command.Proof{}))
		if !errors.Is(err, skiff.ErrNoLeader) || errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("got %v, want ErrNoLeader, not ErrNotApplied", err)
		}
	})
}
