package daemon

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func parseHTTPFlags(t *testing.T, line string) *HTTPOptions {
	t.Helper()
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	o := AddHTTPFlags(flags)
	require.NoError(t, flags.Parse(strings.Fields(line)))
	return o
}

// The web UI and the profiles refuse a foreign Host. Metrics and probes accept any.
func TestHostCheck(t *testing.T) {
	t.Parallel()
	node, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true})
	require.NoError(t, err)
	defer node.Stop(t.Context())
	for _, test := range []struct {
		flags, host string
		refused     bool
	}{
		{"--http 127.0.0.1:9489", "127.0.0.1:9489", false},
		{"--http 127.0.0.1:9489", "localhost:9489", false},
		{"--http [::1]:9489", "[::1]:9489", false},
		{"--http 127.0.0.1:9489", "other.example:9489", true},
		{"--http localhost:9489", "other.example", true},
		{"--http [::1]:9489", "127.0.0.1.other.example", true},
		{"--http 127.0.0.1:9489 --http-host a.example,UI.example:80", "ui.Example:9489", false},
		{"--http 127.0.0.1:9489 --http-host ui.example", "other.ui.example", true},
		{"--http :9489", "db-1.example:9489", true},
		{"--http :9489", "192.0.2.1:9489", false},
		{"--http :9489 --http-host db-1.example", "db-1.example:9489", false},
		{"--http :9489 --http-host db-1.example", "other.example:9489", true},
	} {
		handler := parseHTTPFlags(t, "--pprof "+test.flags).Handler(node)
		for path, guarded := range map[string]bool{
			"/": true, "/state": true, "/debug/pprof/": true, "/debug/pprof/cmdline": true,
			"/metrics": false, "/healthz": false,
		} {
			w, want := httptest.NewRecorder(), http.StatusOK
			if guarded && test.refused {
				want = http.StatusForbidden
			}
			handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://"+test.host+path, nil))
			if w.Code != want {
				t.Errorf("%s: %s%s: status %d, want %d", test.flags, test.host, path, w.Code, want)
			}
		}
	}
}

func TestCheckHosts(t *testing.T) {
	t.Parallel()
	for line, valid := range map[string]bool{
		"":                                    true,
		"--http :1 --http-host a.example,b:1": true,
		"--http-host a.example":               false,
		"--http :1 --http-host http://a.b":    false,
		"--http :1 --http-host *.example":     false,
	} {
		if err := parseHTTPFlags(t, line).CheckHosts(); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid: %v", line, err, valid)
		}
	}
}
