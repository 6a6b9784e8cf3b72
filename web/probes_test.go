package web_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

func TestReadinessNamesGroupOnlyWithCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.NewGroups(t, 2, []string{"payroll"})[0]
		node := c.Node(0)
		c.Kill(1)
		clustertest.Until(t, "the node waits for its peer", func() bool {
			return strings.Contains(node.Stats().WaitingFor, "payroll")
		})

		for _, test := range []struct {
			client    string
			tls       *tls.ConnectionState
			wantGroup bool
		}{
			{client: "without TLS", wantGroup: true},
			{client: "with a certificate", tls: &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{}}}, wantGroup: true},
			{client: "without a certificate", tls: &tls.ConnectionState{}},
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/readyz", nil)
			r.TLS = test.tls
			web.Probes(node, nil).ServeHTTP(w, r)

			if w.Code != http.StatusServiceUnavailable || strings.Contains(w.Body.String(), "payroll") != test.wantGroup {
				t.Errorf("%s: got %d %q, want 503, with the group: %t", test.client, w.Code, w.Body, test.wantGroup)
			}
		}
	})
}
