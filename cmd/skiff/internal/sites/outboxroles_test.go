package sites

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A certificate may post if its role may write the prefix. The answer outlasts an outage.
func TestOutboxServeChecksRoles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		writes := skiff.Rights{Write: clustertest.Prefixes("sensor/")}
		for role, rights := range map[string]skiff.Rights{
			"client": writes, // the outbox itself, which is no admin
			"sensor": writes,
			"late":   writes,
			"reader": {Read: clustertest.Prefixes("")},
			"narrow": {Write: clustertest.Prefixes("sensor/1")},
		} {
			require.NoError(t, c.DB(0).Cluster().Grant(t.Context(), role, rights))
		}

		db := c.Client()
		roles := newPosterRoles(func(ctx context.Context, role string) error {
			return mayWritePrefix(ctx, db, role, []byte("sensor/"))
		})
		defer roles.close()

		const admitted = http.StatusNotFound
		want := func(role string, status int) {
			t.Helper()
			r, w := httptest.NewRequest(http.MethodGet, "/nothing", nil), httptest.NewRecorder()
			leaf := &x509.Certificate{Subject: pkix.Name{CommonName: role}}
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf}}}
			(&outboxServer{roles: roles}).handler().ServeHTTP(w, r)
			if w.Code != status {
				t.Errorf("role %q: got %d %s, want %d", role, w.Code, w.Body, status)
			}
		}

		want("sensor", admitted)
		for _, role := range []string{"reader", "narrow", "prometheus", ""} {
			want(role, http.StatusForbidden)
		}

		c.Stop(0)
		time.Sleep(time.Hour)
		begun := time.Now()
		for range 5 {
			want("sensor", admitted)
		}
		if took := time.Since(begun); took > roleRecheckWait {
			t.Errorf("the requests took %v during an outage, want at most %v", took, roleRecheckWait)
		}
		want("late", http.StatusServiceUnavailable)

		c.Restart(0)
		require.NoError(t, c.DB(0).Cluster().RemoveRole(t.Context(), "sensor"))
		time.Sleep(roleRecheckInterval)
		want("late", admitted)
		want("sensor", http.StatusForbidden)

		// Without its own permission, the outbox cannot deliver. That is an outage too.
		require.NoError(t, c.DB(0).Cluster().RemoveRole(t.Context(), "client"))
		time.Sleep(roleRecheckInterval)
		want("late", admitted)
		want("sensor", http.StatusServiceUnavailable)
	})
}
