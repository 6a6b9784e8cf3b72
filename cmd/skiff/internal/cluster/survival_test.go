package cluster_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// "leave" warns when the cluster tolerates fewer failures than before.
func TestLeaveWarnsOfLowerFaultTolerance(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 4)
	c := clitest.On(nodes[0].Address())
	for _, step := range []struct {
		node int
		want string // three voters tolerate as many failures as four
	}{{3, ""}, {2, "2 voters are left"}, {1, ""}} {
		r := c.Run(t, "leave", nodes[step.node].Address())
		if r.Code != 0 || (step.want == "") != (r.Stderr == "") || !strings.HasPrefix(r.Stderr, step.want) {
			t.Errorf("node %d: %+v, want %q", step.node, r, step.want)
		}
	}
}

// Help works even if the config file does not exist, and rejects unknown commands.
func TestHelpWithoutSettings(t *testing.T) {
	t.Parallel()
	c := clitest.On()
	c.Getenv["SKIFF_CONFIG"] = t.TempDir() + "/none"
	for _, line := range []string{"help", "help put", "help access grant", "help exit-codes", "version", "completion bash"} {
		c.OK(t, strings.Fields(line)...)
	}
	for _, line := range []string{"help nope", "help access nope", "get k"} {
		if r := c.Run(t, strings.Fields(line)...); r.Code != 2 || r.Stdout != "" || strings.Count(r.Stderr, "\n") > 3 {
			t.Errorf("%s: got %+v, want exit code 2, no stdout, and at most 3 lines of stderr", line, r)
		}
	}
}
