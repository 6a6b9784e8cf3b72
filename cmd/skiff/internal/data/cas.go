package data

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewCasCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cas KEY OLD NEW | cas KEY NEW --version VERSION",
		Short: "Compare-and-swap the value of a key",
		Long: `Compare-and-swap: set KEY to NEW if its value is OLD, and print the new version.
With --version, compare the key's version instead; version 0 means that the key
does not exist. If the comparison fails, nothing is written and the exit code is
4. If NEW is "-", it is read from standard input, byte for byte.

A key with a TTL or a lease needs --ttl: keep, none, or a new time.`,
		Example: `  skiff cas light red green
  skiff cas counter 8 --version "$(skiff get counter --versions | cut -f 1)"
  date | skiff cas started - --version 0`,
		Args: cobra.RangeArgs(2, 3),
	}

	version := cmd.Flags().Uint64("version", 0, "expect this `version` instead of a value")
	ttl := cli.NewTTL(cmd.Flags())
	keys := cli.NewKeyParser(cmd)
	c := cli.NewWriter(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := versionFormat(cmd)
		if err != nil {
			return err
		}
		key, err := keys.Parse(args[0])
		if err != nil {
			return err
		}
		byVersion := cmd.Flags().Changed("version")
		if byVersion != (len(args) == 2) {
			return cli.Usagef("give KEY, OLD and NEW, or KEY, NEW and --version")
		}

		if err := c.Check(); err != nil {
			return err
		}
		value, err := cli.ReadValue(cmd.Context(), e, args[len(args)-1:], "", false)
		if err != nil {
			return err
		}

		expected := skiff.IfVersion(key, *version)
		if !byVersion {
			expected = skiff.IfValue(key, []byte(args[1]))
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			batch := new(leveldb.Batch)
			batch.Put(key, value)
			return ttl.Write(ctx, db, func(db *skiff.DB) error {
				version, err := db.WriteIf(ctx, batch, expected)
				if err != nil {
					return withKey(key, err)
				}
				return printVersion(e.Stdout, format, version)
			})
		})
	}
	return cmd
}

// versionFormat returns the output format for printVersion.
func versionFormat(cmd *cobra.Command) (string, error) {
	return cli.OutputFormat(cmd, "table", "raw", "json", "jsonl")
}

func printVersion(w io.Writer, format string, version uint64) error {
	if format == "json" || format == "jsonl" {
		return cli.PrintJSON(w, struct {
			Version uint64 `json:"version"`
		}{version})
	}
	_, err := fmt.Fprintln(w, version)
	return err
}
