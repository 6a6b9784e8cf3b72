package cluster_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func TestSlowChecksum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const hashTime = 10 * time.Minute // longer than all default timeouts of clients and nodes
	slowly := func(serve wire.Handler) wire.Handler {
		return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if method == protocol.MethodChecksum && !syncutil.Sleep(ctx, hashTime) {
				return nil, ctx.Err()
			}
			return serve(ctx, method, payload)
		}
	}
	config := filepath.Join(t.TempDir(), "config.json")
	require.NoError(t, os.WriteFile(config, []byte(`{"timeout": "30s"}`), 0o600))

	for name, test := range map[string]struct {
		flags    []string
		lifetime time.Duration // of the node
		wantCode int
		wantTime time.Duration
	}{
		"live node":          {lifetime: time.Hour, wantCode: 0, wantTime: hashTime},
		"node stops":         {lifetime: time.Minute, wantCode: 6, wantTime: time.Minute},
		"configured timeout": {flags: []string{"--config", config}, lifetime: time.Hour, wantCode: 1, wantTime: 30 * time.Second},
		"explicit timeout":   {flags: []string{"--timeout", "30s"}, lifetime: time.Hour, wantCode: 1, wantTime: 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				n, network := clustertest.StartSingleNode(t, clustertest.WithClientHandler(t.Context(), slowly), nil)
				stop := time.AfterFunc(test.lifetime, func() { _ = n.Stop(testhook.Crash()) })
				defer stop.Stop()

				args := append([]string{"checksum", "--node", n.Address()}, test.flags...)
				begun := time.Now()
				r := clitest.RunOn(t.Context(), skiff.DialOptions{Transport: network.Host("cli")}, nil, args...)
				took := time.Since(begun)

				if r.Code != test.wantCode || (took-test.wantTime).Abs() > 5*time.Second {
					t.Errorf("got %+v after %v, want exit code %d after %v", r, took, test.wantCode, test.wantTime)
				}
			})
		})
	}
}

// A node without a leader responds, but never begins its checksum.
func TestChecksumGivesUpWithoutALeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()
		c.Partition([]int{0}, []int{1}, []int{2})
		begun := time.Now()
		r := runIn(t, c, false, "checksum --node "+c.Address(0))
		if took := time.Since(begun); r.Code != 5 || took > time.Minute {
			t.Errorf("got %+v after %v, want exit code 5 after about 30 s", r, took)
		}
	})
}
