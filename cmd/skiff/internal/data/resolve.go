package data

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewResolveCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resolve TOKEN",
		Short: "Find out whether a write with an unknown outcome was applied",
		Long: `Print the result of a write that failed with "outcome unknown". That error
includes the TOKEN. The result is final:

  applied VERSION    exit code 0
  not applied        exit code 3; it is safe to retry the write
  rejected           exit code 4; a condition failed

Other exit codes say nothing about the write: run the command again. The
exception is "session expired", which means that the cluster no longer remembers
the write.`,
		Example: `  skiff resolve "$token"
  skiff resolve "$token" -o json | jq .version`,
		Args: cobra.ExactArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.Formats{"table", "raw", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, args []string, format string,
	) error {
		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			version, err := db.Resolve(ctx, skiff.Token(args[0]))
			return printResolved(e.Stdout, format, version, err)
		})
	})
	return cli.NotFoundMeansAbsent(cmd)
}

// Resolution is the outcome of a write, as "skiff resolve" prints it.
type Resolution struct {
	Outcome string `json:"outcome"`
	Version uint64 `json:"version,omitempty"`
}

// printResolved prints whether a write was applied, given the version and error from
// [skiff.DB.Resolve]. It prints nothing if the outcome is still unknown. The returned error
// determines the exit code.
func printResolved(w io.Writer, format string, version uint64, err error) error {
	r := Resolution{"applied", version}
	switch {
	case err == nil:
	case errors.Is(err, skiff.ErrUnknownOutcome):
		return err
	case errors.Is(err, skiff.ErrConflict):
		r.Outcome = "rejected"
		err = cli.AlreadyReported(err) // exit code 4
	case errors.Is(err, skiff.ErrNotApplied):
		r.Outcome = "not applied"
		err = cli.AlreadyReported(leveldb.ErrNotFound) // exit code 3
	default:
		return err
	}

	if printErr := r.print(w, format); printErr != nil {
		return printErr
	}
	return err
}

func (r Resolution) print(w io.Writer, format string) error {
	if format == "json" || format == "jsonl" {
		return cli.PrintJSON(w, r)
	}
	text := r.Outcome
	if r.Version != 0 {
		text = fmt.Sprintf("%s %d", text, r.Version)
	}
	_, err := fmt.Fprintln(w, text)
	return err
}
