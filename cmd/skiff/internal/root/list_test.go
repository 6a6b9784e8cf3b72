package root_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestAddressesOnLines bootstraps a cluster with a newline-separated list, as from "$(cat
// nodes.txt)". It then connects with such lists from an environment variable and from the config
// file.
func TestAddressesOnLines(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	lines := strings.Join(addresses, "\r\n") + "\n"
	var nodes []*clitest.Serving
	for _, a := range addresses {
		nodes = append(nodes, clitest.StartServe(t, a, "--in-memory", "--peer", lines))
	}
	for i, a := range addresses {
		nodes[i].AwaitReady(t, a)
	}

	nobody := "/ip4/127.0.0.1/tcp/1 "
	config := filepath.Join(t.TempDir(), "skiff.json")
	clitest.Write(t, config, `{"nodes": ["`+nobody+addresses[0]+`", ""]}`)

	for name, c := range map[string]*clitest.CLI{
		"variable": {Getenv: map[string]string{"SKIFF_NODES": nobody + "\n" + addresses[1]}},
		"config":   {Getenv: map[string]string{"SKIFF_CONFIG": config}},
	} {
		if got := strings.Count(c.OK(t, "peers", "-o", "jsonl"), "\n"); got != 2 {
			t.Errorf("%s: got %d members, want 2", name, got)
		}
	}

	for _, n := range nodes {
		n.Stop()
	}
	for _, n := range nodes {
		n.AwaitCode(t)
	}
}
