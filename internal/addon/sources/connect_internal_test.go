package sources

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Links and mirrors connect through Remote. The test skips the query, which would leave the machine.
func TestMDNSNeedsAClientWithTLS(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		secret := filepath.Join(t.TempDir(), "cluster.secret")
		require.NoError(t, os.WriteFile(secret, []byte(secure.NewSecret()), 0o600))
		optional := &skiff.TLS{SecretFile: secret, AllowPlain: true}
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.TLS = optional })

		for _, test := range []struct {
			source      string
			tls         *skiff.TLS
			wantRefusal bool
		}{
			{source: "mdns:shop", wantRefusal: true},
			{source: "mdns:shop", tls: optional, wantRefusal: true},
			{source: "mdns:shop", tls: &skiff.TLS{SecretFile: secret}},
			{source: "dns:shop:9490"},
		} {
			r := &Remote{list: []string{test.source}, dialed: c.Addrs}
			db, err := r.dial(t.Context(), func(ctx context.Context, nodes []string) (*skiff.DB, error) {
				return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: c.Net.Host("client"), TLS: test.tls})
			})
			if err == nil {
				require.NoError(t, db.Close())
			}
			if (err != nil) != test.wantRefusal || err != nil && !strings.Contains(err.Error(), "needs TLS") {
				t.Errorf("%s with %+v: got %v, want a refusal: %t", test.source, test.tls, err, test.wantRefusal)
			}
		}
	})
}
