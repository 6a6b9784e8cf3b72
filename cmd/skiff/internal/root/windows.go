package root

import (
	"fmt"

	"github.com/spf13/cobra"
)

// disableOnWindows makes the commands fail with an explanation if system is "windows". Windows
// cannot sync a directory, so a node there could lose files that contain acknowledged writes.
func disableOnWindows(system string, commands ...*cobra.Command) {
	if system != "windows" {
		return
	}
	for _, c := range commands {
		c.Short += " (not on Windows)"
		c.Args = cobra.ArbitraryArgs
		c.RunE = func(cmd *cobra.Command, _ []string) error {
			return fmt.Errorf("'%s' does not run on Windows: "+
				"nodes run on Linux and macOS, for example in WSL or a container; commands for a running cluster work here",
				cmd.CommandPath())
		}
	}
}
