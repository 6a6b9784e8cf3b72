package root

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Config files and the demo's address file are either decoded or rejected, without a panic.
func FuzzFiles(f *testing.F) {
	f.Add([]byte(`{"nodes":["a","b"],"timeout":"3s","consistency":"stale","output":"json"}`))
	f.Add([]byte(`["a","b","c"]`))
	f.Fuzz(func(t *testing.T, data []byte) {
		dir := t.TempDir()
		file := filepath.Join(dir, "addresses.json")
		require.NoError(t, os.WriteFile(file, data, 0o600))
		_, _ = cli.ReadConfig(file) // any text is accepted here; the flag checks it later
		if addresses, err := demoAddresses(dir); err == nil && len(addresses) != DemoSize {
			t.Errorf("%q: got %q, want an error or %d addresses", data, addresses, DemoSize)
		}
	})
}
