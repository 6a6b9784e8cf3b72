package node_test

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// wantGroupOnlyWithCertificate checks that a probe has the same status for all clients, and names the
// group payroll only to one with a certificate.
func wantGroupOnlyWithCertificate(t *testing.T, m *secureMachine, url string, wantStatus int) {
	t.Helper()
	if status, body := m.get(url, m.certificate()); status != wantStatus || !strings.Contains(body, "payroll") {
		t.Errorf("%s with a certificate: got %d %q, want %d and the group", url, status, body, wantStatus)
	}

	status, body := m.get(url)
	if status != wantStatus || strings.Contains(body, "payroll") || strings.Count(body, "\n") != 1 {
		t.Errorf("%s without a certificate: got %d %q, want %d and one line without a group", url, status, body, wantStatus)
	}
}

func TestProbesNameGroupsOnlyWithCertificate(t *testing.T) {
	t.Parallel()
	t.Run("all groups are ready", func(t *testing.T) {
		t.Parallel()
		m := newSecureMachine(t)
		m.serve(nil, m.address, "--group", "stock,payroll")
		m.awaitLog("ready /", "stock")
		m.awaitLog("ready /", "payroll")

		wantGroupOnlyWithCertificate(t, m, m.http+"/healthz", http.StatusOK)
		wantGroupOnlyWithCertificate(t, m, m.http+"/readyz", http.StatusOK)
	})

	t.Run("one group has failed", func(t *testing.T) {
		t.Parallel()
		m := newSecureMachine(t)
		require.NoError(t, os.MkdirAll(m.path("data/payroll"), 0o700))
		clitest.Write(t, m.path("data/payroll/letter"), "not a data directory")
		m.serve(nil, m.address, "--group", "stock,payroll")
		m.awaitLog("ready /", "stock")
		m.awaitLog("failed /", "payroll")

		wantGroupOnlyWithCertificate(t, m, m.http+"/healthz", http.StatusServiceUnavailable)
		wantGroupOnlyWithCertificate(t, m, m.http+"/readyz", http.StatusServiceUnavailable)
	})

	t.Run("the group is part of the address", func(t *testing.T) {
		t.Parallel()
		m := newSecureMachine(t)
		m.serve(nil, m.address+"/payroll", "--api", m.api)
		m.awaitLog("ready /", "payroll")

		wantGroupOnlyWithCertificate(t, m, m.http+"/readyz", http.StatusOK)
		wantGroupOnlyWithCertificate(t, m, m.api+"/readyz", http.StatusOK)
	})
}
