package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

func NewPutCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put KEY VALUE | put KEY - | put KEY --file FILE",
		Short: "Set the value of a key",
		Long: `Set the value of a key. The value "-" reads standard input, byte for byte.

With --if-absent, an existing key is not changed and the exit code is 4. With
--ttl, the key expires after that time. A put without --ttl removes the key's
TTL, and --ttl keep leaves it.`,
		Example: `  skiff put user/1 Ada
  skiff put user/1 Ada --if-absent
  skiff put session/17 Ada --ttl 30m
  skiff put offset -- -5
  skiff put photo --file photo.jpg
  date | skiff put now -`,
		Args: cobra.RangeArgs(1, 2),
	}

	file := cmd.Flags().String("file", "", "read the value from `file`")
	ifAbsent := cmd.Flags().Bool("if-absent", false, "write only if the key does not exist")
	ttl := cli.NewTTL(cmd.Flags())
	keys := cli.NewKeyParser(cmd)
	c := cli.NewWriter(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := keys.Parse(args[0])
		if err != nil {
			return err
		}
		if err := c.Check(); err != nil {
			return err
		}
		value, err := cli.ReadValue(cmd.Context(), e, args[1:], *file, cmd.Flags().Changed("file"))
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			return ttl.Write(ctx, db, func(db *skiff.DB) error {
				if *ifAbsent {
					_, err := db.PutIfAbsent(ctx, key, value)
					return withKey(key, err)
				}
				return db.Put(key, value, nil)
			})
		})
	}
	return cmd
}

func NewDelCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "del KEY... | del --prefix PREFIX",
		Short: "Delete keys",
		Long: `Delete one or more keys atomically. A missing key is not an error. With
--if-present it is: nothing is deleted, and the exit code is 4.

--prefix deletes all keys with that prefix, and prints their number. It is not
always atomic: keys that are written meanwhile can remain, and a large range is
deleted in several batches. After an interruption, run the command again.
'skiff compact' reclaims the disk space.`,
		Example: `  skiff del user/1
  skiff del user/1 user/2
  skiff del user/3 --if-present
  skiff del --prefix sessions/`,
	}

	cmd.Flags().String("prefix", "", "delete all keys with this `PREFIX`")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if cmd.Flags().Changed("prefix") == (len(args) > 0) { // both or neither
			return cli.Usagef("name keys, or a prefix with --prefix")
		}
		return nil
	}
	ifPresent := cmd.Flags().Bool("if-present", false, "delete only if all the keys exist")
	dryRun := cmd.Flags().Bool("dry-run", false, "print the keys with the --prefix, and delete nothing")
	keys := cli.NewKeyParser(cmd)
	keys.AllKeysAdvice = "to delete all keys, run this, with any --node on both sides: " +
		"skiff scan --keys-only -0 | xargs -0 -r skiff del --"
	c := cli.NewWriter(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch prefix, err := keys.PrefixFlag("prefix"); {
		case err != nil:
			return err
		case prefix != nil && *ifPresent:
			return cli.Usagef("--if-present is for keys, not for a --prefix")
		case prefix == nil && *dryRun:
			return cli.Usagef("--dry-run is for a --prefix, not for keys")
		case *dryRun:
			return listPrefix(cmd, e, c, prefix)
		case prefix != nil:
			return deletePrefix(cmd.Context(), e, c, prefix)
		}

		batch := new(leveldb.Batch)
		var conditions []skiff.Condition
		for _, arg := range args {
			key, err := keys.Parse(arg)
			if err != nil {
				return err
			}
			batch.Delete(key)
			if *ifPresent {
				conditions = append(conditions, skiff.IfPresent(key))
			}
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			if !*ifPresent {
				return db.Write(batch, nil)
			}
			_, err := db.WriteIf(ctx, batch, conditions...)
			return err
		})
	}
	return cmd
}

// listPrefix prints the keys that deletePrefix would delete.
func listPrefix(cmd *cobra.Command, e *cli.Env, c *cli.Client, prefix []byte) error {
	format, err := cli.OutputFormat(cmd, "table", "json", "jsonl", "raw", "hex")
	if err != nil {
		return err
	}

	return c.Session(cmd.Context(), func(db *skiff.DB) error {
		it := reopen.Iterator(func() iterator.Iterator {
			return db.NewKeyIterator(util.BytesPrefix(prefix), nil)
		}, iterator.Iterator.First)
		defer it.Release()

		out := cli.NewRecordWriter(e.Stdout, format)
		if err := writeRecords(cmd.Context(), out, it, iterator.Iterator.Next, 0 /* limit */, true /* keysOnly */); err != nil {
			return err
		}

		if err := out.Close(); err != nil || cli.WantsJSON(cmd) {
			return err
		}
		fmt.Fprintf(e.Stderr, "would delete %d keys\n", out.Written)
		return nil
	})
}

// reclaimWait is how long deletePrefix waits on full disks for the nodes to compact the keys that
// it has deleted so far.
const reclaimWait = time.Minute

// deletePrefix deletes all keys with a prefix, and prints their number, also after an error. A
// DeleteRange call that times out is repeated as long as it has deleted some keys. A call that
// lacks disk space is repeated for reclaimWait after the last progress.
func deletePrefix(ctx context.Context, e *cli.Env, c *cli.Client, prefix []byte) error {
	return c.Session(ctx, func(db *skiff.DB) error {
		var total int64
		var lastProgress time.Time
		var err error
		for again := true; again; {
			roundCtx, cancel := context.WithTimeout(ctx, c.Timeout) // per round, not for the whole prefix
			var deleted int64
			deleted, err = db.DeleteRange(roundCtx, util.BytesPrefix(prefix))
			cancel()
			if deleted > 0 {
				total, lastProgress = total+deleted, time.Now()
			}
			reclaiming := errors.Is(err, skiff.ErrNoSpace) && total > 0 && time.Since(lastProgress) < reclaimWait
			again = reclaiming || errors.Is(err, context.DeadlineExceeded) && deleted > 0
		}

		_, printErr := fmt.Fprintln(e.Stdout, total)
		return cmp.Or(err, printErr)
	})
}
