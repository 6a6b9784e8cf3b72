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

// AddChoice adds c to flags, which belong to cmd, with completion.
func AddChoice(cmd *cobra.Command, flags *pflag.FlagSet, c *Choice, name, short, usage string) {
	flags.VarP(c, name, short, usage)
	if err := cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(c.Words, cobra.ShellCompDirectiveNoFileComp)); err != nil {
		panic(err) // the flag is registered twice
	}
}
