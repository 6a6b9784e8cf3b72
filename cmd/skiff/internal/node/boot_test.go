package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// bootTimeout is how long serve retries while the machine is booting.
const bootTimeout = 5 * time.Minute

// A machine without a battery-backed clock boots with a date before its certificate is valid. serve
// waits for the clock to be set, and finally returns the error.
func TestServeBeforeItsCertificate(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	_, node, client := clitest.MakeCertificates(t)
	for name, test := range map[string]struct {
		args []string
		want time.Duration
	}{
		"a node":                  {node, bootTimeout},
		"groups":                  {append([]string{"--group", "a,b"}, node...), bootTimeout},
		"the wrong certificate":   {client, bootTimeout}, // also not valid yet
		"another kind of mistake": {append([]string{"--expect", "-1"}, node...), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // a synctest bubble's clock starts in 2000
				defer time.Sleep(2 * time.Second) // goleveldb's buffer pool outlives Close by a second
				begun := time.Now()
				r := (&clitest.CLI{}).Run(t, append([]string{"serve", "127.0.0.1:9490", "--in-memory"}, test.args...)...)
				if took := time.Since(begun); took != test.want || r.Code != 2 {
					t.Errorf("got %+v after %v, want exit code 2 after %v", r, took, test.want)
				}
				if warnings := strings.Count(r.Stderr, "warning: the clock"); warnings != min(1, int(test.want)) {
					t.Errorf("got %d warnings about the clock, want %d: %s", warnings, min(1, int(test.want)), r.Stderr)
				}
			})
		})
	}
}

// serve waits until the machine has the listen address. A signal interrupts the wait.
func TestServeBeforeItsAddress(t *testing.T) {
	t.Parallel()
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("secret"), 0o600))
	const nowhere = "192.0.2.1:9490" // reserved for documentation, so no machine has it
	for name, args := range map[string][]string{
		"a node": {"serve", nowhere, "--insecure", "--in-memory"},
		"an outbox": {
			"outbox", "serve", "--dir", t.TempDir(), "--http", nowhere, "--http-token-file", token, "--insecure",
			"--node", "127.0.0.1:1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := (&clitest.CLI{}).Start(t, args...)
			s.AwaitLine(t, "warning: this machine does not have the address yet: ")
			s.Stop()
			if code := s.AwaitCode(t); code != 0 {
				t.Errorf("got exit code %d, want 0", code)
			}
		})
	}
}
