package node_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// With --api, other programs can access the same keys over HTTP. A non-loopback address needs TLS
// or --insecure.
func TestServeAPI(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	s := clitest.StartServe(t, address, "--in-memory", "--api", "127.0.0.1:0",
		"--api-origin", "https://app.example:443")
	defer s.Stop()

	url := ""
	for url == "" && s.Log.Scan() {
		if at, ok := strings.CutPrefix(s.Log.Text(), "api on "); ok {
			url = "http://" + at + "/kv"
		}
	}
	s.AwaitReady(t, address)

	clitest.On(address).OK(t, "put", "k", "v")
	if status, body := clitest.Fetch(t, url); status != 200 || body != `{"key":"k","value":"v"}`+"\n" {
		t.Errorf(`GET /kv: got %d %q, want 200 and key "k" with value "v"`, status, body)
	}

	for path, want := range map[string]int{"/readyz": 200, "/healthz": 200, "/kv": 403} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.TrimSuffix(url, "/kv")+path, nil)
		require.NoError(t, err)
		r.Host = "balancer.example"
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		if answer.StatusCode != want {
			t.Errorf("a load balancer gets %s for %s, want %d", answer.Status, path, want)
		}
	}

	r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, url+"/a//b", strings.NewReader("v"))
	require.NoError(t, err)
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	if answer.StatusCode != http.StatusNoContent || clitest.On(address).OK(t, "get", "a//b") != "v" {
		t.Errorf(`a key with two slashes: got %s, want 204 and the value "v" under a//b`, answer.Status)
	}

	for _, args := range [][]string{
		{"--api", ":8080"}, {"--api", "8080"}, {"--api-origin", "https://app.example"},
		{"--api", "127.0.0.1:0", "--api-origin", "app.example"},
		{"--api", "127.0.0.1:0", "--api-origin", "https://*.example"},
		{"--api", "127.0.0.1:0", "--group", "a", "--dir", t.TempDir()},
	} {
		if r := (&clitest.CLI{}).Run(t, append([]string{"serve", "127.0.0.1:9163", "--in-memory"}, args...)...); r.Code != 2 {
			t.Errorf("%q: got exit code %d, want 2: %s", args, r.Code, r.Stderr)
		}
	}
}

// Each byte of a binary key takes three in a URL.
func TestLongestKeyFitsIntoAURL(t *testing.T) {
	t.Parallel()
	for size, flags := range map[int][]string{64 << 10: nil, 200 << 10: {"--max-key-size", "200KiB"}} {
		address := clustertest.FreeAddresses(t, 1)[0]
		s := clitest.StartServe(t, append([]string{address, "--in-memory", "--api", "127.0.0.1:0"}, flags...)...)
		defer s.Stop()
		api := strings.TrimPrefix(s.AwaitLine(t, "api on "), "api on ")

		clitest.On(address).OK(t, "put", strings.Repeat("\xff", size), "v")
		if status, body := clitest.Fetch(t, "http://"+api+"/kv/"+strings.Repeat("%FF", size)); body != "v" {
			t.Errorf("a key of %d bytes: got %d %q, want its value", size, status, body)
		}
	}
}
