package cli

import "github.com/spf13/cobra"

// AsGroup makes a command that only groups subcommands print its help, and reject unknown
// subcommands. By default, cobra would print the help for a misspelt subcommand too.
func AsGroup(cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	return cmd
}
