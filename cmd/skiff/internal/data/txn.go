package data

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

func NewTxnCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "txn [LINE...]",
		Short: "Run a transaction: apply writes atomically if conditions hold",
		Long: `If all conditions hold, apply all operations atomically and print the keys' new
version. Otherwise nothing is written, and the exit code is 4.

Pass conditions and operations as arguments, or one per line in a file or on
standard input, as for 'skiff batch'. Order does not matter: conditions see the
data from before the transaction. A transaction may have only conditions.

  if KEY absent
  if KEY present
  if KEY value VALUE
  if KEY version VERSION     from 'skiff get --versions'; 0 means absent
  put KEY VALUE
  del KEY
  {"if": "value", "key": "k", "value_b64": "AAE="}    also "absent", "present"
  {"if": "version", "key": "k", "version": 17}
  {"op": "put", "key": "k", "value": "v"}

For a read-modify-write (optimistic locking), use the versions that you read as
conditions, and start over on exit code 4. If such a key has a TTL or a lease,
its put needs --ttl, which applies to all puts: keep, none, or a new time.
With --ttl keep, a put of an absent key fails, because the key may have just
expired. Add 'if KEY absent' to create it as a permanent key.`,
		Example: `  skiff txn 'if lock absent' 'put lock me'
  skiff txn --file transfer.txt
  printf 'if a value 100\nput a 90\nput b 10\n' | skiff txn

  set -- $(skiff get stock --versions) && [ "$2" -gt 0 ] &&
    skiff txn "if stock version $1" "put stock $(expr "$2" - 1)" 'put order/1 Ada'`,
	}

	file := cmd.Flags().String("file", "-", "read lines from `file`")
	ttl := cli.NewTTL(cmd.Flags())
	c := cli.NewWriter(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := versionFormat(cmd)
		if err != nil {
			return err
		}

		if err := c.Check(); err != nil {
			return err
		}
		t, err := readTransaction(cmd, e, args, *file, true)
		if err != nil {
			return err
		}
		if len(t.Conditions) == 0 && t.Batch.Len() == 0 {
			return cli.Usagef("no operations")
		}
		if ttl.Keeps() {
			t.MakeNewKeysPermanent()
		}

		err = c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			return ttl.Write(ctx, db, func(db *skiff.DB) error {
				version, err := db.WriteIf(ctx, &t.Batch, t.Conditions...)
				if err != nil {
					return err
				}
				return printVersion(e.Stdout, format, version)
			})
		})
		if ttl.Keeps() && errors.Is(err, skiff.ErrTTLUnspecified) {
			return fmt.Errorf("%w\nto keep the other keys' TTLs, add 'if KEY absent': that creates a permanent key", err)
		}
		return err
	}
	return cmd
}

// decodeCondition parses the words after "if", and adds the condition to t.
func (t *transaction) decodeCondition(words []string) error {
	if !t.Conditional {
		return records.ErrUnconditional
	}

	var key []byte
	kind := ""
	if len(words) >= 2 {
		key, kind = []byte(words[0]), words[1]
	}

	switch {
	case kind == "absent" && len(words) == 2:
		t.AddVersionCondition(key, 0)
	case kind == "present" && len(words) == 2:
		t.AddCondition(skiff.IfPresent(key), len(key))
	case kind == "value" && len(words) == 3:
		t.AddCondition(skiff.IfValue(key, []byte(words[2])), len(key)+len(words[2]))
	case kind == "version" && len(words) == 3:
		version, err := strconv.ParseUint(words[2], 10, 64)
		if err != nil {
			return fmt.Errorf("version %.100q is not a whole number", words[2])
		}
		t.AddVersionCondition(key, version)
	default:
		return errors.New("want 'if KEY absent', 'if KEY present', 'if KEY value VALUE' or 'if KEY version VERSION'")
	}
	return nil
}
