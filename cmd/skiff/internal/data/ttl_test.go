package data_test

import (
	"strings"
	"testing"
	"time"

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
	leases := c.OK(t, "lease", "list", "-o", "jsonl")
	if strings.Count(leases, "\n") != 1 || c.OK(t, "get", "k") != "v" {
		t.Errorf("want 1 lease, and k=v; the leases are:\n%s", leases)
	}
}

func TestConditionalWritesChooseTheTTL(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	expires := func(args ...string) string {
		var record struct{ Expires string }
		clitest.Unmarshal(t, c.OK(t, args...), &record)
		return record.Expires
	}

	for _, write := range [][]string{{"cas", "k", "old", "new"}, {"txn", "if k present", "put k new"}} {
		c.OK(t, "put", "k", "old", "--ttl", "1d")
		before := expires("get", "k", "-o", "json")
		if deadline, err := time.Parse(time.RFC3339, before); err != nil || time.Until(deadline) < 23*time.Hour {
			t.Fatalf("got the deadline %q, want one in a day", before)
		}
		if r := c.Run(t, write...); r.Code == 0 || r.Code == 4 || !strings.Contains(r.Stderr, "--ttl keep") {
			t.Errorf("%q: got %+v, want a failure that is no conflict, and names --ttl", write, r)
		}

		c.OK(t, append(write, "--ttl", "keep")...)
		c.OK(t, "put", "k", "old", "--ttl", "keep")
		if got := expires("scan", "-o", "jsonl"); got != before {
			t.Errorf("%q: got the deadline %q, want %q", write, got, before)
		}

		c.OK(t, append(write, "--ttl", "none")...)
		if got := expires("get", "k", "-o", "json"); got != "" {
			t.Errorf("%q: got the deadline %q, want none", write, got)
		}
	}
}
