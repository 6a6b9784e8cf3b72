package root

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// TestNodeCommandsFailOnWindows checks that these commands fail on Windows whatever their arguments, and
// that the error names alternatives.
func TestNodeCommandsFailOnWindows(t *testing.T) {
	t.Parallel()
	for system, refused := range map[string]bool{"windows": true, "linux": false, "darwin": false} {
		ran := false
		cmd := &cobra.Command{
			Use:           "serve ADDRESS",
			Short:         "Run a node",
			Args:          cobra.ExactArgs(1),
			SilenceErrors: true,
			SilenceUsage:  true,
			RunE:          func(*cobra.Command, []string) error { ran = true; return nil },
		}
		disableOnWindows(system, cmd)
		cmd.SetArgs([]string{"127.0.0.1:9490"})
		err := cmd.Execute()
		if ran == refused || (err != nil) != refused {
			t.Errorf("%s: got ran = %t and error %v, want refused = %t", system, ran, err, refused)
		}
		if refused && (!strings.Contains(err.Error(), "WSL") || !strings.Contains(cmd.Short, "not on Windows")) {
			t.Errorf(`%s: got help %q and error %v, want "not on Windows" in the help and "WSL" in the error`, system, cmd.Short, err)
		}
	}
}
