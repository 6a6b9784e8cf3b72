package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Choice is a flag with a fixed list of values.
type Choice struct {
	Value string
	Words []string // the allowed values
}

func (c *Choice) String() string { return c.Value }
func (c *Choice) Type() string   { return strings.Join(c.Words, "|") }

func (c *Choice) Set(s string) error {
	if !slices.Contains(c.Words, s) {
		return fmt.Errorf("want one of %s", strings.Join(c.Words, ", "))
	}
	c.Value = s
	return nil
}

// CompleteChoices registers the completion of each Choice flag of cmd and its subcommands. Call it
// only to complete a line: Cobra keeps such flags, and so the whole command tree, in a global map
// for ever, and a shell builds a tree for each line.
func CompleteChoices(cmd *cobra.Command) {
	register := func(f *pflag.Flag) {
		if c, ok := f.Value.(*Choice); ok { // an error means that a parent has registered the flag
			_ = cmd.RegisterFlagCompletionFunc(f.Name,
				cobra.FixedCompletions(c.Words, cobra.ShellCompDirectiveNoFileComp))
		}
	}
	cmd.Flags().VisitAll(register)
	cmd.PersistentFlags().VisitAll(register)

	for _, sub := range cmd.Commands() {
		CompleteChoices(sub)
	}
}
