package node_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestRelocate(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	from, to, dir := addresses[0], addresses[1], filepath.Join(t.TempDir(), "node")
	s := clitest.StartServe(t, from, "--dir", dir)
	s.AwaitReady(t, from)
	clitest.On(from).OK(t, "put", "k", "v")
	if r := (&clitest.CLI{}).Run(t, "relocate", dir, from+"="+to); r.Code != 1 || !strings.Contains(r.Stderr, "in use") {
		t.Errorf(`a running node: got %+v, want exit code 1 and "in use" in stderr`, r)
	}
	s.Stop()
	s.AwaitCode(t)

	for _, moves := range [][]string{{from}, {from + "=" + to, from + "=" + to}, {"nonsense=" + to}, {from + "=" + from}} {
		if r := (&clitest.CLI{}).Run(t, append([]string{"relocate", dir}, moves...)...); r.Code != 2 {
			t.Errorf("%v: got %+v, want exit code 2", moves, r)
		}
	}
	var report skiff.RelocateReport
	clitest.Unmarshal(t, (&clitest.CLI{}).OK(t, "relocate", dir, from+"="+to, "-o", "json"), &report)
	if report.Address != to || len(report.Members) != 1 || report.Members[0] != to {
		t.Errorf("got %+v, want %s as the address and the only member", report, to)
	}
	s = clitest.StartServe(t, to, "--dir", dir)
	s.AwaitReady(t, to)
	if got := clitest.On(to).OK(t, "get", "k"); got != "v" {
		t.Errorf(`get at the new address: got %q, want "v"`, got)
	}
	s.Stop()
	s.AwaitCode(t)
}
