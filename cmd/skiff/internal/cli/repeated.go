package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// WarnOfRepeatedFlags warns for each single-valued flag that args repeat with another value. Users
// expect both to count. "skiff serve" is exempt, because its systemd unit overrides flags that way.
func WarnOfRepeatedFlags(e *Env, cmd *cobra.Command, args []string) {
	if cmd.Name() == "serve" && cmd.Parent() == cmd.Root() {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError) // parsing cmd's own set again would change its arguments
	flags.SetOutput(io.Discard)
	flags.AddFlagSet(cmd.Flags())
	values := map[string]string{}
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error { // Cobra has accepted args
		isList := strings.HasSuffix(f.Value.Type(), "Slice") || strings.HasSuffix(f.Value.Type(), "Array") ||
			strings.HasPrefix(f.Value.Type(), "stringTo")
		if earlier, repeated := values[f.Name]; repeated && earlier != value && !isList {
			warnOfSetting(e.Stderr, cmd, "--%s %q is ignored: only the last --%[1]s counts", f.Name, earlier)
		}
		values[f.Name] = value
		return nil
	})
}

// WarnOfIgnoredFlags warns for each of the named flags that is on the command line. beside says what
// makes them ineffective, such as "--verify". Released versions accept them, so they are no error.
func WarnOfIgnoredFlags(e *Env, cmd *cobra.Command, beside string, names ...string) {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			warnOfSetting(e.Stderr, cmd, "--%s is ignored with %s", name, beside)
		}
	}
}

// emptyFlagEffects has the flags that count as omitted if they are empty, and whose absence the user
// would not notice.
var emptyFlagEffects = map[string]string{
	"http-token-file": "clients need no token",
	"token-file":      "no access token is read from a file",
	"from-token-file": "no access token is read from a file",
	"to-token-file":   "no access token is read from a file",
	"resume":          "no progress is recorded, and the load starts at the beginning",
}

// WarnOfEmptyFlags warns for each flag in emptyFlagEffects that is empty on the command line, as with
// an unset shell variable. Released versions accept them, so they are no error.
func WarnOfEmptyFlags(e *Env, cmd *cobra.Command) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if effect := emptyFlagEffects[f.Name]; effect != "" && f.Value.String() == "" {
			Warn(e, cmd, "--%s is empty: %s", f.Name, effect)
		}
	})
}

// Warn prints a warning about the command line, unless a script expects only JSON on standard error.
func Warn(e *Env, cmd *cobra.Command, format string, args ...any) {
	warnOfSetting(e.Stderr, cmd, format, args...)
}

// warnOfSetting prints a warning, unless a script expects only JSON on standard error.
func warnOfSetting(stderr io.Writer, cmd *cobra.Command, format string, args ...any) {
	if !WantsJSON(cmd) || IsTerminal(stderr) {
		fmt.Fprintf(stderr, "warning: %s\n", fmt.Sprintf(format, args...))
	}
}
