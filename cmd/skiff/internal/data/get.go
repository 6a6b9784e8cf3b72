package data

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

func NewGetCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get KEY",
		Short: "Print the value of a key",
		Long: `Print the value of a key, byte for byte. On a terminal, control characters are
escaped and a newline follows, unless you pass -o raw. The exit code is 3 if the
key does not exist.

--versions prints the key's version and a tab before the value; in JSON it is
"version". Every write increases the version, and 'skiff cas' and 'skiff txn'
accept it as a condition. A missing key has version 0 and an empty value; the
exit code is still 3. JSON also has "written", the time of the write, which is
less precise for older versions.

For a key that expires, JSON has "expires": its deadline, "lease", or "unknown"
if Skiff 0.19.0 or earlier wrote it. A terminal shows that on standard error.`,
		Example: `  skiff get user/1
  skiff get user/1 --versions
  skiff get user/1 -o json
  skiff get --hex-keys 00ff -o hex
  skiff get photo > photo.jpg`,
		Args: cobra.ExactArgs(1),
	}

	versions := cmd.Flags().Bool("versions", false, "also print the version of the key")
	keys := cli.NewKeyParser(cmd)
	c := cli.NewReader(e, cmd)

	cmd.RunE = cli.Formats{"raw", "hex", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, args []string, format string,
	) error {
		key, err := keys.Parse(args[0])
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			found, err := hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Get(db, ctx, key)
			// With --versions, a missing key is printed as version 0, and its error is returned
			// last.
			if err != nil && (!*versions || !errors.Is(err, leveldb.ErrNotFound)) {
				return withKey(key, err)
			}

			r := records.Record{
				Key:       key,
				Value:     found.Value,
				Versioned: *versions,
				Version:   found.Version,
				Expiry:    found.Expiry,
			}
			if *versions && strings.HasPrefix(format, "json") {
				var timeErr error
				if r.Written, timeErr = timeOf(ctx, db, r.Version); timeErr != nil {
					return timeErr
				}
			}

			formatRequested := cmd.Flag("output").Value.String() == format
			readable := cli.IsTerminal(e.Stdout) && !formatRequested // "-o raw" changes nothing
			if printErr := printValue(e.Stdout, format, r, readable); printErr != nil {
				return printErr
			}
			if readable && r.Expiry != skiff.ExpiryNone && !strings.HasPrefix(format, "json") {
				fmt.Fprintln(e.Stderr, "expires:", r.Expiry)
			}
			return withKey(key, err)
		})
	})
	return cli.NotFoundMeansAbsent(cmd)
}

// timeOf returns when the write with the given version was made, or the zero time if that is
// unknown.
func timeOf(ctx context.Context, db *skiff.DB, version uint64) (time.Time, error) {
	written, err := db.TimeOf(ctx, version)
	if errors.Is(err, leveldb.ErrNotFound) {
		return time.Time{}, nil
	}
	return written, err
}

// withKey adds the key to a not-found or conflict error.
func withKey(key []byte, err error) error {
	if errors.Is(err, leveldb.ErrNotFound) || errors.Is(err, skiff.ErrConflict) {
		return &cli.KeyError{Key: key, Err: err}
	}
	return err
}

// printValue prints the result of "get". readable escapes a raw value, and adds a newline.
func printValue(w io.Writer, format string, r records.Record, readable bool) error {
	var out []byte
	if r.Versioned {
		out = append(strconv.AppendUint(out, r.Version, 10), '\t')
	}
	switch format {
	case "hex":
		out = append(hex.AppendEncode(out, r.Value), '\n')
	case "json", "jsonl":
		out = append(records.AppendJSON(nil, r), '\n')
	default:
		out = append(out, r.Value...)
		if readable {
			out = []byte(cli.ForTerminal(w, string(out)) + "\n")
		}
	}
	_, err := w.Write(out)
	return err
}

func NewHasCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "has KEY",
		Short: "Check whether a key exists",
		Long:  `Print true (exit code 0) if the key exists, and false (exit code 3) if not.`,
		Example: `  skiff has user/1
  skiff has user/1 > /dev/null && echo there`,
		Args: cobra.ExactArgs(1),
	}

	keys := cli.NewKeyParser(cmd)
	c := cli.NewReader(e, cmd)

	cmd.RunE = cli.Formats{"table", "raw", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, args []string, format string,
	) error {
		key, err := keys.Parse(args[0])
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(_ context.Context, db *skiff.DB) error {
			found, err := db.Has(key, nil)
			if err != nil {
				return err
			}
			return printFound(e.Stdout, format, key, found)
		})
	})
	return cli.NotFoundMeansAbsent(cmd)
}

// printFound prints the result of "has". For a missing key, it returns an error that only sets the
// exit code.
func printFound(w io.Writer, format string, key []byte, found bool) error {
	out := "false\n"
	if found {
		out = "true\n"
	}
	if format == "json" || format == "jsonl" {
		out = string(records.AppendField([]byte("{"), "key", key)) + `,"found":` + out[:len(out)-1] + "}\n"
	}

	if _, err := io.WriteString(w, out); err != nil {
		return err
	}
	if !found {
		return cli.AlreadyReported(leveldb.ErrNotFound)
	}
	return nil
}
