package web

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client cannot get further quotas by sending unverified Authorization headers.
func TestCaller(t *testing.T) {
	node, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true})
	require.NoError(t, err)
	plain, secured := (*tls.ConnectionState)(nil), &tls.ConnectionState{}
	certified := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "mail"}}}}}
	logins := func(*http.Request) (*skiff.DB, error) { return nil, nil }

	for _, test := range []struct {
		name          string
		tls           *tls.ConnectionState
		db            func(*http.Request) (*skiff.DB, error)
		first, second string
		same          bool
	}{
		{"with tokens without TLS", plain, nil, "Bearer 1", "Bearer 2", false},
		{"with other headers", certified, nil, "Basic 1", "Basic 2", true},
		{"with logins of the program", secured, logins, "Bearer 1", "Bearer 2", true},
		{"with a token", secured, nil, "Bearer 1", "bearer 1", true},
		{"with two tokens", secured, nil, "Bearer 1", "Bearer 2", false},
	} {
		caller := func(authorization string) string {
			r := httptest.NewRequest(http.MethodGet, "/kv", nil)
			r.TLS = test.tls
			r.Header.Set("Authorization", authorization)
			return (&request{Request: r, s: &service{db: node.DB(), options: Options{DB: test.db}}}).caller()
		}
		if first, second := caller(test.first), caller(test.second); first == "" || (first == second) != test.same {
			t.Errorf("%s: %q and %q are callers %q and %q, want a non-empty caller, and the same one: %v",
				test.name, test.first, test.second, first, second, test.same)
		}
	}
}

// Requests share a read only if they have the same permissions.
func TestCallersDoNotShareReads(t *testing.T) {
	targetOf := func(o Options, role, token string) target {
		r := httptest.NewRequest(http.MethodGet, "/kv/k", nil)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: role}}}}}
		r.Header.Set("Authorization", "Bearer "+token)
		return (&request{Request: r, s: &service{options: o}, db: new(skiff.DB)}).target()
	}

	logins := Options{DB: func(*http.Request) (*skiff.DB, error) { return nil, nil }}
	for _, test := range []struct {
		name        string
		options     Options
		role, token string
		shared      bool
	}{
		{"the same credentials", Options{}, "mail", "1", true},
		{"another role", Options{}, "other", "1", false},
		{"another token", Options{}, "mail", "2", false},
		{"another handle from Options.DB", logins, "mail", "1", false},
	} {
		if got := targetOf(test.options, "mail", "1") ==
			targetOf(test.options, test.role, test.token); got != test.shared {
			t.Errorf("%s: shared is %t, want %t", test.name, got, test.shared)
		}
	}
}
