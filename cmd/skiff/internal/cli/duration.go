package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/internal/base/duration"
)

// AcceptDays makes all duration flags of a command and its subcommands accept days, as in 7d. That
// includes their values from the environment and the config file.
func AcceptDays(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		if _, wrapped := f.Value.(withDays); wrapped || f.Value.Type() != "duration" {
			return
		}
		if _, parsesDays := f.Value.(*TTL); !parsesDays {
			f.Value = withDays{f.Value, strings.HasSuffix(f.Name, "remove-after")}
		}
		if f.DefValue == "0s" {
			f.DefValue = "0" // keeps it out of the help: pflag omits "0s" only for its own type
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptDays(sub)
	}
}

// withDays wraps the value of a duration flag so that it accepts days.
type withDays struct {
	pflag.Value
	zeroIsNever bool // "never" is accepted for 0
}

func (v withDays) Set(text string) error {
	if text == "never" && v.zeroIsNever {
		text = "0"
	}
	d, err := duration.Parse(text)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}
