package cluster_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A script takes the exit code 3 of some commands as a fact about the data.
func TestExitCodesAtJoiningNode(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	clustertest.StartNode(t, t.Context(), address, skiff.Options{InMemory: true, AwaitJoin: true})
	for line, want := range map[string]int{
		"get k": 5, "has k": 5, "resolve token": 5, "lease revoke 1": 5,
		"put k v": 3, "peers": 3, "join " + address: 3, "leave --yes " + address: 3,
	} {
		if r := clitest.On(address).Run(t, strings.Fields(line)...); r.Code != want {
			t.Errorf("%s: got %+v, want exit code %d", line, r, want)
		}
	}
}

// A compaction outlasts --timeout while its node runs, but not after the node has stopped.
func TestCompactWaitsOnlyForALiveNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const timeout, lifetime = 10 * time.Second, time.Minute
		ctx := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodCompact {
					<-ctx.Done()
				}
				return serve(ctx, method, payload)
			}
		})
		n, network := clustertest.StartSingleNode(t, ctx, nil)
		time.AfterFunc(lifetime, func() { _ = n.Stop(testhook.Crash()) })
		begun := time.Now()
		r := clitest.RunOn(t.Context(), skiff.DialOptions{Transport: network.Host("cli")}, nil,
			"compact", "--timeout", timeout.String(), "--node", n.Address())
		if took := time.Since(begun); r.Code != 6 || took < lifetime || took > lifetime+2*timeout {
			t.Errorf("got %+v after %v, want exit code 6 after about %v", r, took, lifetime+timeout)
		}
	})
}
