package sites_test

import (
	"path/filepath"
	"slices"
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

func TestWarningsOfMirrorSelection(t *testing.T) {
	t.Parallel()
	const (
		isLiteral  = "is one literal prefix"
		deletesAll = "--replace deletes every key in the target that"
	)

	for _, test := range []struct {
		flags []string
		want  string
	}{
		{flags: []string{"--exclude", "secret/*"}, want: isLiteral},
		{flags: []string{"--exclude", "*.tmp"}, want: isLiteral},
		{flags: []string{"--exclude", "secret/,tmp/"}, want: isLiteral},
		{flags: []string{"--prefix", "sales/*"}, want: isLiteral},
		{flags: []string{"--exclude", "secret/"}},
		{flags: []string{"--exclude", "secret/*", "-o", "json"}}, // a script expects only JSON

		{flags: []string{"--replace", "--prefix", ""}, want: "--prefix is empty: " + deletesAll},
		{flags: []string{"--replace", "--prefix", "k", "--into", ""}, want: "--into is empty: " + deletesAll},
		{flags: []string{"--replace", "--prefix", "", "--into", "eu/"}, want: `every key under "eu/" in the target`},
		{flags: []string{"--replace"}},
		{flags: []string{"--merge", "--prefix", ""}},
	} {
		for _, command := range []string{"mirror --once", "mirror add berlin"} {
			t.Run(command+" "+strings.Join(test.flags, " "), func(t *testing.T) {
				withTwoSites(t, func(s twoSites) {
					endpoints := []string{"--from", s.source.Address(0), "--to", s.target.Address(0)}
					s.wantWarning(test.want, slices.Concat(strings.Fields(command), endpoints, test.flags)...)
				})
			})
		}
	}
}

// A stored mirror keeps its place in the target when it is added again.
func TestReplaceWarningOfAnUpdatedMirror(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		s.ok("mirror", "add", "berlin", "--from", s.source.Address(0), "--into", "eu/", "--to", target)
		s.wantWarning(`every key under "eu/"`, "mirror", "add", "berlin", "--prefix", "", "--replace", "--to", target)
	})
}

func TestLinkPrefixIsLiteral(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		add := []string{"link", "add", "paris", s.source.Address(0), "--node", s.target.Address(0), "--prefix"}
		s.wantWarning("is one literal prefix", append(add, "stock/*")...)
		s.wantWarning("", append(add, "stock/")...)
	})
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
