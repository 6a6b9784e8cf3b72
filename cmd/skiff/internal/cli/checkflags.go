package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// CheckFlags returns a usage error if args have a flag that cmd would misread. An empty value
// usually comes from an unset shell variable. Of two flags that select keys, only the last one
// would count.
func CheckFlags(cmd *cobra.Command, args []string) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError) // parsing cmd's own set again would change its arguments
	flags.SetOutput(io.Discard)
	flags.AddFlagSet(cmd.Flags())

	var refusal error
	values := map[string]string{}
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error { // Cobra has accepted args
		earlier, repeated := values[f.Name]
		values[f.Name] = value

		switch {
		case isEmpty(f, value) && f.Annotations[mayBeEmpty] == nil:
			refusal = emptyFlagError(cmd, f.Name)
		case repeated && earlier != value && selectsKeysOnce(f):
			refusal = Usagef("--%s is given twice, as %q and %q, but takes only one value", f.Name, earlier, value)
		}
		return refusal
	})
	return refusal
}

// isEmpty reports whether a flag's value is empty, or is a list without items, as "$A,$B" can be.
func isEmpty(f *pflag.Flag, value string) bool {
	_, isList := f.Value.(*list)
	return value == "" || isList && len(address.Split(value)) == 0
}

// mayBeEmpty is the annotation that [AllowEmpty] sets.
const mayBeEmpty = "skiff-may-be-empty"

// AllowEmpty makes [CheckFlags] accept an empty value for the named flags.
func AllowEmpty(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		_ = flags.SetAnnotation(name, mayBeEmpty, []string{"true"}) // the flag exists
	}
}

// insteadOfEmpty has, for each flag, the flags that say what its empty value could mean.
var insteadOfEmpty = map[string][]string{
	"prefix": {"all-keys", "no-prefix"},
	"into":   {"strip-prefix"},
	"read":   {"read-all"},
	"write":  {"write-all"},
	"create": {"create-all"},
	"prefer": {"no-prefer"},
}

// emptyFlagError returns the error for an empty flag of cmd.
func emptyFlagError(cmd *cobra.Command, name string) error {
	for _, other := range insteadOfEmpty[name] {
		if f := cmd.Flag(other); f != nil {
			return Usagef("--%s is empty: give it a value, or use --%s to %s", name, other, f.Usage)
		}
	}
	return Usagef("--%s is empty: give it a value, or leave it out", name)
}

// selectsKeysOnce reports whether a flag takes a single key or prefix. Such a flag is recognized by
// the placeholder in its usage text.
func selectsKeysOnce(f *pflag.Flag) bool {
	placeholder, _ := pflag.UnquoteUsage(f)
	_, isList := f.Value.(pflag.SliceValue)
	return !isList && slices.Contains([]string{"key", "prefix"}, strings.ToLower(placeholder))
}

// RefuseFlags returns a usage error if one of the named flags is on the command line. beside says
// what makes them ineffective, such as "--verify".
func RefuseFlags(cmd *cobra.Command, beside string, names ...string) error {
	if i := slices.IndexFunc(names, cmd.Flags().Changed); i >= 0 {
		return Usagef("--%s has no effect with %s", names[i], beside)
	}
	return nil
}

// Warn prints a warning, unless a script expects only JSON on standard error.
func Warn(e *Env, cmd *cobra.Command, format string, args ...any) {
	warnOfSetting(e.Stderr, cmd, format, args...)
}

// warnOfSetting prints a warning, unless a script expects only JSON on standard error.
func warnOfSetting(stderr io.Writer, cmd *cobra.Command, format string, args ...any) {
	if !WantsJSON(cmd) || IsTerminal(stderr) {
		fmt.Fprintf(stderr, "warning: %s\n", secure.Redact(fmt.Sprintf(format, args...)))
	}
}
