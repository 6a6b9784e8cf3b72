package root_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// A script passes an unset variable to a flag, which then has no effect.
func TestEmptyFlagsGetAWarning(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t).With(`{"key":"k","value":"v"}`)

	// The commands that would keep running lack a required flag.
	for flag, command := range map[string]string{
		"--http-token-file": "outbox serve",
		"--token-file":      "put k v",
		"--from-token-file": "mirror",
		"--to-token-file":   "mirror status",
		"--resume":          "load -",
	} {
		warning := "warning: " + flag + " is empty: "
		without := c.Run(t, strings.Fields(command)...)
		with := c.Run(t, append(strings.Fields(command), flag, "")...)
		if strings.Contains(without.Stderr, warning) || strings.Count(with.Stderr, warning) != 1 ||
			with.Code != without.Code {
			t.Errorf("skiff %s: got %+v, and with an empty %s %+v; want only a warning more",
				command, without, flag, with)
		}
	}
}
