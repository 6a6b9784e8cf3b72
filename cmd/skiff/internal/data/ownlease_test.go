package data_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// A rejected put leaves no lease behind, and a successful put keeps its lease.
func TestRefusedPutWithTTL(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v", "--ttl", "1h", "--if-absent")
	if r := c.Run(t, "put", "k", "w", "--ttl", "1h", "--if-absent"); r.Code != 4 {
		t.Errorf("got %+v, want exit code 4", r)
	}
	if leases := c.OK(t, "lease", "list", "-o", "jsonl"); strings.Count(leases, "\n") != 1 || c.OK(t, "get", "k") != "v" {
		t.Errorf("want 1 lease, and k=v; the leases are:\n%s", leases)
	}
}
