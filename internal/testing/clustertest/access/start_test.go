package access_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestRolesNeedTLSOrInsecure(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*clustertest.Cluster, int){
		"after a stop":       (*clustertest.Cluster).Stop,
		"after a power loss": (*clustertest.Cluster).Crash,
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.OnDisks(t, 1, 1)
				tls := writeSecrets(t, &skiff.TLS{}, secure.NewSecret())
				c.ChangeNode = func(_ int, o *skiff.Options) { o.TLS = tls }
				c.StartAll()
				require.NoError(t, c.Node(0).DB().Cluster().Grant(t.Context(), "app", ownsOrders))
				stop(c, 0)

				c.ChangeNode = nil
				node := c.NewNode(0)
				err := node.Start(c.OnDisk(0, t.Context()))
				_ = node.Stop(t.Context())
				if invalid, ok := errors.AsType[*skiff.OptionError](err); !ok || !strings.Contains(invalid.Reason, "roles") {
					t.Fatalf("a start without TLS: got %v, want a refusal because of the roles", err)
				}

				c.ChangeNode = func(_ int, o *skiff.Options) { o.Insecure = true }
				c.StartAll()
				clustertest.MustPut(t, dialWithToken(t, c, nil, ""), "k", "v")
			})
		})
	}
}
