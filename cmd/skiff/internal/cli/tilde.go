package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/internal/base/shell"
)

// CheckTilde returns an error if a path flag is ~ or starts with ~/. Shells do not expand it in
// --dir=~/data, so the command would create a directory named "~". If that path already exists,
// CheckTilde only warns, because it may have data.
func CheckTilde(e *Env, cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		path := f.Value.String()
		first, rest, _ := strings.Cut(path, "/")
		// A path flag is recognized by the placeholder in its usage text.
		placeholder, _ := pflag.UnquoteUsage(f)
		isPath := placeholder == "directory" || placeholder == "file"
		if err != nil || first != "~" || !isPath {
			return
		}

		home, homeErr := os.UserHomeDir()
		if homeErr != nil {
			home = "/home/NAME"
		}
		full := filepath.Join(home, rest)

		if _, statErr := os.Lstat(path); statErr != nil {
			err = Usagef("--%s=%s: the shell does not replace ~ there; use --%s=%s",
				f.Name, path, f.Name, shell.Quote(full))
			return
		}
		fmt.Fprintf(e.Stderr, "warning: --%s=%s is below the current directory, and not %s\n", f.Name, path, full)
	})
	return err
}
