package data_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestLeaseListMarksSharedLeases(t *testing.T) {
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	db := node.DB()
	clustertest.MustPut(t, db.WithTTL(time.Hour), "old/1", "v")
	clustertest.MustPut(t, db.WithTTL(time.Hour), "session/1", "v")
	clustertest.MustPut(t, db.WithTTL(100*time.Hour), "alone", "v")
	c := clitest.On(node.Address())
	for format, sharedLabel := range map[string]string{"table": "(and more)", "jsonl": `"more_keys":true`} {
		out := c.OK(t, "lease", "list", "-o", format)
		if !strings.Contains(out, "old/1") || !strings.Contains(out, "alone") {
			t.Errorf("a lease is missing: %s", out)
		}
		for line := range strings.Lines(out) {
			if strings.Contains(line, sharedLabel) != strings.Contains(line, "old/1") {
				t.Errorf("only the lease of old/1 should have %s: %s", sharedLabel, line)
			}
		}
	}
}

// The help must warn that a lease, which users pick by its first key, can also hold unrelated keys.
func TestLeaseHelpWarnsOfSharedLeases(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"help lease", "help lease list", "help lease revoke"} {
		help := (&clitest.CLI{}).OK(t, strings.Fields(command)...)
		if !strings.Contains(help, "share leases") || !strings.Contains(help, "skiff del") || strings.Contains(help, "xargs") {
			t.Errorf("skiff %s: want 'share leases' and 'skiff del', and no 'xargs', in:\n%s", command, help)
		}
	}
}
