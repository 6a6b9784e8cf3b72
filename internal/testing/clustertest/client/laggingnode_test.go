package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A lagging node makes a client's request wait for only half of its timeout, so that the client can
// still try another node. An in-process caller waits until its context expires.
func TestLaggingNodeRefusesClients(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, _ := clustertest.StartSingleNode(t, t.Context(), func(o *skiff.Options) { o.RequestTimeout = 10 * time.Second })
		never := n.Machine.Applied() + 1000
		for _, limit := range []time.Duration{0, time.Minute} {
			ctx, cancel, want := t.Context(), func() {}, n.Options.RequestTimeout/2
			if limit != 0 {
				ctx, cancel = context.WithTimeout(ctx, limit)
				want = limit / 2
			}
			defer cancel()

			begun := time.Now()
			err := protocol.EncodeError(n.Replica.AwaitApplied(replica.ForClient(ctx), never))
			if took := time.Since(begun); took != want {
				t.Errorf("with a timeout of %v the wait took %v, want %v", limit, took, want)
			}

			if err = protocol.TooSlow(ctx, err); !protocol.RetryElsewhere(err) {
				t.Errorf("the client would not retry at another node after %v", err)
			}
			if limit != 0 {
				if err := n.Replica.AwaitApplied(ctx, never); !errors.Is(err, context.DeadlineExceeded) || time.Since(begun) != limit {
					t.Errorf("local wait: got %v after %v, want DeadlineExceeded at the limit", err, time.Since(begun))
				}
			}
		}
	})
}

// A node that is partitioned while it waits for committed entries returns an error, because it will
// not receive them.
func TestIsolatedNodeDoesNotWaitForEntries(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		node := a.Nodes[0]
		if node.Raft.IsLeader() {
			node = a.Nodes[1]
		}

		for _, other := range a.Nodes {
			if other != node {
				a.Net.Cut(node.Address(), other.Address())
				a.Net.Cut(other.Address(), node.Address())
			}
		}
		defer a.Net.Heal()

		begun := time.Now()
		err := node.Replica.AwaitApplied(replica.ForClient(t.Context()), node.Machine.Applied()+1)
		if took := time.Since(begun); took > time.Second { // HeartbeatTimeout is 150 ms
			t.Errorf("the call took %v, want at most 1s", took)
		}
		if !protocol.RetryElsewhere(protocol.EncodeError(err)) {
			t.Errorf("the client would not retry at another node after %v", err)
		}
	})
}
