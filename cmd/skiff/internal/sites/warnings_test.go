package sites_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// wantWarning runs a command, which must succeed. Its standard error must be one line with the
// warning, or empty if that is "".
func (s twoSites) wantWarning(warning string, args ...string) {
	s.t.Helper()
	r := s.run(s.t.Context(), args...)
	wantLines := min(len(warning), 1)
	if r.Code != 0 || !strings.Contains(r.Stderr, warning) || strings.Count(r.Stderr, "\n") != wantLines {
		s.t.Errorf("%q: got %+v, want exit code 0 and the warning %q", args, r, warning)
	}
}

// The nodes of this test run no links and no mirrors, so they send no mDNS query.
func TestMDNSWithoutTLSIsRefused(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		const refusal = "mdns:shop needs TLS"
		node := []string{"--node", s.target.Address(0)}

		for command, remoteTLS := range map[string]string{
			"link add paris":           "--partner-ca ca.pem --partner-cert app.pem --partner-key app-key.pem",
			"mirror add berlin --from": "--from-ca ca.pem --from-cert app.pem --from-key app-key.pem",
		} {
			add := func(rest string) []string { return append(strings.Fields(command+" "+rest), node...) }
			s.wantWarning("", add("dns:db.example:9490")...)
			if r := s.run(s.t.Context(), add("mdns:shop")...); r.Code != 2 || !strings.Contains(r.Stderr, refusal) {
				s.t.Errorf("%s: got %+v, want exit code 2 and %q", command, r, refusal)
			}
			s.wantWarning("", add("mdns:shop "+remoteTLS)...)
			s.wantWarning("", add("mdns:shop")...) // the TLS settings are stored
		}
	})
}

// A leader with TLS connects to the other cluster with its own certificate.
func TestMDNSInAClusterWithTLS(t *testing.T) {
	t.Parallel()
	dir, memberFlags, _ := clitest.MakeCertificates(t)
	address := clustertest.FreeAddresses(t, 1)[0]
	clitest.StartNode(t, address, skiff.Options{InMemory: true, TLS: &skiff.TLS{
		CAFile:     filepath.Join(dir, "ca.pem"),
		CertFile:   filepath.Join(dir, "127.0.0.1.pem"),
		KeyFile:    filepath.Join(dir, "127.0.0.1-key.pem"),
		AllowPlain: true,
	}})
	add := append([]string{"link", "add", "paris", "mdns:shop"}, memberFlags...)

	for flag, wantRefusal := range map[string]bool{"--tls-allow-plain=false": false, "--tls-allow-plain": true} {
		r := clitest.On(address).Run(t, append(add, flag)...)
		if (r.Code != 0) != wantRefusal || strings.Contains(r.Stderr, "needs TLS") != wantRefusal {
			t.Errorf("%s: got %+v, want a refusal: %t", flag, r, wantRefusal)
		}
	}
}
