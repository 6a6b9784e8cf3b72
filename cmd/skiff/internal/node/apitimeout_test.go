package node_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// No write can finish within a nanosecond, so the flag must make it fail on a healthy node.
func TestAPITimeout(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	s := clitest.StartServe(t, address, "--in-memory", "--api", "127.0.0.1:0", "--api-timeout", time.Nanosecond.String())
	defer s.Stop()
	at, found := "", false
	for !found && s.Log.Scan() {
		at, found = strings.CutPrefix(s.Log.Text(), "api on ")
	}
	s.AwaitReady(t, address)
	clitest.On(address).OK(t, "put", "k", "v")

	r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+at+"/kv/k", strings.NewReader("new"))
	require.NoError(t, err)
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	if answer.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), "deadline exceeded") {
		t.Errorf("got %s, %s; want 503 and a timeout", answer.Status, body)
	}
}

func TestNegativeAPITimeout(t *testing.T) {
	t.Parallel()
	r := (&clitest.CLI{}).Run(t, "serve", clustertest.FreeAddresses(t, 1)[0], "--in-memory", "--api", "127.0.0.1:0", "--api-timeout", "-1s")
	if r.Code != 2 || !strings.Contains(r.Stderr, "--api-timeout: -1s is negative") {
		t.Errorf("got the exit code %d and %q, want a usage error that names the flag", r.Code, r.Stderr)
	}
}
