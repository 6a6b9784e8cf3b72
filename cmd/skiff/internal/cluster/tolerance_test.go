package cluster_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// The fault tolerance goes to standard error, and only with table output.
func TestPeersPrintsFaultTolerance(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	r := c.Run(t, "peers")
	if r.Code != 0 || strings.Count(r.Stdout, "\n") != 2 || !strings.Contains(r.Stderr, "warning: the cluster cannot survive another failure") {
		t.Errorf("table: %+v", r)
	}
	if r := c.Run(t, "peers", "-o", "json"); r.Code != 0 || strings.Contains(r.Stderr, "survive") {
		t.Errorf("JSON: %+v", r)
	}
}
