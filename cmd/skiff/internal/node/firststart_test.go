package node_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// serveUntilReady starts a node, and stops it when it is ready.
func serveUntilReady(t *testing.T, c *clitest.CLI, args ...string) {
	t.Helper()
	s := c.StartServe(t, args...)
	s.AwaitLine(t, "ready ")
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("serve %q: got exit code %d, want 0", args, code)
	}
}

func TestNewNodeDoesNotBootstrapAloneByMistake(t *testing.T) {
	t.Parallel()
	const other = "127.0.0.1:1"
	config := filepath.Join(t.TempDir(), "config.json")
	clitest.Write(t, config, `{"nodes": ["`+other+`"]}`)

	for name, test := range map[string]struct {
		env     map[string]string
		flags   []string
		refusal string
	}{
		"config":      {flags: []string{"--config", config}, refusal: `"nodes" in the config names ` + other},
		"SKIFF_PEERS": {env: map[string]string{"SKIFF_PEERS": other}, refusal: "SKIFF_PEERS names " + other},
		"SKIFF_JOIN":  {env: map[string]string{"SKIFF_JOIN": other}, refusal: "SKIFF_JOIN names " + other},
		"empty lists": {flags: []string{"--peer", "", "--join", ""}, refusal: "--peer is empty"},
		"groups":      {flags: []string{"--group", "a,b", "--config", config}, refusal: "in the config"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, self := &clitest.CLI{Getenv: test.env}, clustertest.FreeAddresses(t, 1)[0]
			args := append([]string{self, "--dir", t.TempDir()}, test.flags...)

			s := c.StartServe(t, args...)
			defer s.Stop()
			if !s.Log.Scan() || !strings.Contains(s.Log.Text(), test.refusal) {
				t.Errorf("got %q, want %q", s.Log.Text(), test.refusal)
				s.Stop()
			}
			s.Mute()
			if code := s.AwaitCode(t); code != 2 {
				t.Fatalf("got exit code %d, want 2", code)
			}

			if name == "groups" {
				return
			}
			serveUntilReady(t, c, append(args, "--peer", self)...)
			serveUntilReady(t, c, append(args, "--moved-from", "", "--placement-prefer", "")...) // a restart
		})
	}
}

// The systemd unit keeps its SKIFF_FLAGS when the discovery source in SKIFF_JOIN is removed.
func TestRestartWithExpectAlone(t *testing.T) {
	t.Parallel()
	c := new(clitest.CLI)
	args := []string{clustertest.FreeAddresses(t, 1)[0], "--dir", t.TempDir()}
	withExpect := append(args, "--expect", "3")
	if r := c.Run(t, append([]string{"serve"}, withExpect...)...); r.Code != 2 {
		t.Fatalf("a new node got %+v, want a usage error", r)
	}

	serveUntilReady(t, c, args...)
	serveUntilReady(t, c, append(withExpect, "--peer", "", "--join", "")...)
	serveUntilReady(t, c, append(withExpect, "--await-join")...)
}

func TestNewNodeBootstrapsAlone(t *testing.T) {
	t.Parallel()
	self := clustertest.FreeAddresses(t, 1)[0]
	c := &clitest.CLI{Getenv: map[string]string{"SKIFF_NODES": "127.0.0.1:1", "SKIFF_PEERS": address.Short(self)}}
	serveUntilReady(t, c, self, "--in-memory", "--zone", "", "--region", "")
}
