package data

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

func NewDumpCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dump [FILE]",
		Short: "Export all keys and values as text",
		Long: `Export all keys and values from one snapshot, in key order. 'skiff load' imports
them byte for byte. Without FILE, the dump goes to standard output. FILE is
created or replaced only when the dump is complete. If FILE is a backup, or a
dump of another cluster or with a higher version, that is kept under another
name. The extensions .tsv and .gz select the format and the compression, unless
a flag does.

The first line has the highest version in the dump. The last line has the record
count and a checksum, which 'skiff load' verifies.

A dump has only keys, values and TTLs. It omits versions, permissions
('skiff access'), the placement policy, mirrors and links.

In jsonl, a key with a TTL or a lease has "expires"; see 'skiff load'. TSV cannot
say that, so such a key fails the dump, unless you pass --ttl none.`,
		Example: `  skiff dump backup.jsonl
  skiff dump backup.tsv.gz
  skiff dump | jq -r '.key // empty'`,
		Args: cobra.MaximumNArgs(1),
	}

	format := cli.Choice{Value: "jsonl", Words: []string{"jsonl", "tsv"}}
	cmd.Flags().Var(&format, "format", "line format")
	compress := cmd.Flags().Bool("gzip", false, "compress with gzip")
	ttl := cli.Choice{Value: "keep", Words: []string{"keep", "none"}}
	cmd.Flags().Var(&ttl, "ttl", "keep the keys' TTLs, or dump all keys as permanent")
	c := cli.NewReader(e, cmd)
	cli.MuteIfMerged(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := "-"
		if len(args) > 0 {
			name = args[0]
		}
		if err := followExtension(cmd.Flags(), name); err != nil {
			return err
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			ctx := cmd.Context()
			defer context.AfterFunc(ctx, func() { _ = db.Close() })() // also interrupts a blocked iterator

			records := 0
			expiries := &dumpExpiries{format: format.Value, permanent: ttl.Value == "none"}
			err := cli.WriteOutput(e, name, func(w io.Writer) (err error) {
				var origin cli.Origin
				records, origin, err = dump(ctx, db, w, expiries, *compress, c.Timeout)
				switch {
				case err != nil:
					return err
				case mayBeBackup(name):
					return keepBackup(e, name)
				}
				return cli.KeepOtherHistory(e, name, origin)
			})

			if err == nil {
				fmt.Fprintf(e.Stderr, "dumped %d records to %s, without permissions and policies: "+
					"'skiff backup' keeps all of that\n", records, cli.OutputName(name))
				expiries.print(e.Stderr)
			}
			return err
		})
	}
	return cmd
}

// followExtension sets --format and --gzip from the name of a dump, unless they are given. It
// refuses a name that promises a format which dump cannot write.
func followExtension(flags *pflag.FlagSet, name string) error {
	extension, gzipped := extensionOf(name)
	if gzipped && !flags.Changed("gzip") {
		if err := flags.Set("gzip", "true"); err != nil {
			return err
		}
	}
	if flags.Changed("format") {
		return nil
	}

	switch extension {
	case ".tsv":
		return flags.Set("format", "tsv")
	case ".csv", ".xls", ".xlsx", ".ods", ".zip", ".tar", ".tgz", ".bz2", ".xz", ".zst":
		return cli.Usagef("dump cannot write %s: name a .jsonl or .tsv file, and add .gz to compress it", extension)
	}
	return nil
}

// mayBeBackup reports whether a name is that of a regular file that has a backup, or is unreadable.
func mayBeBackup(name string) bool {
	if !cli.IsReplaced(name) {
		return false
	}

	f, err := os.Open(name)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	defer func() { _ = f.Close() }() // nothing was written

	start := make([]byte, backup.MagicLen)
	plain, err := cli.Gunzip(f)
	if err == nil {
		_, err = io.ReadFull(plain, start) // a shorter file is no backup
	}
	return backup.Is(start) || errs.FromOS(err)
}

// keepBackup moves a backup to an unused name beside it. Its user probably wanted to look inside.
func keepBackup(e *cli.Env, name string) error {
	kept, err := cli.MoveAside(name)
	if err != nil {
		return err
	}

	fmt.Fprintf(e.Stderr, "warning: dump writes %s, which was a backup or unreadable; "+
		"that file is now %s, and 'skiff restore' reads a backup\n", name, kept)
	return nil
}

// dump writes all records to w, and returns their number and their origin.
func dump(
	ctx context.Context, db *skiff.DB, w io.Writer, expiries *dumpExpiries, compress bool, timeout time.Duration,
) (records int, origin cli.Origin, err error) {
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}()

	if compress {
		z := gzip.NewWriter(w)
		defer func() { err = errors.Join(err, z.Close()) }()
		w = z
	}

	checkCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := expiries.checkSource(checkCtx, db); err != nil {
		return 0, origin, err
	}

	it := reopen.Iterator(func() iterator.Iterator { return db.NewIterator(nil, nil) }, iterator.Iterator.First)
	defer it.Release()

	// read after the iterator was opened, so no record has a later version
	versionCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	origin.Version, origin.Cluster, err = latestVersion(versionCtx, db)
	if err != nil {
		return 0, origin, err
	}

	header := dumpOrigin{Version: origin.Version, Cluster: origin.Cluster, Expiries: expiries.marked}
	out, err := newDumpWriter(w, expiries.format, header)
	if err != nil {
		return 0, origin, err
	}

	if err := expiries.writeRecords(ctx, out.RecordWriter, it); err != nil {
		return out.Written, origin, err
	}
	return out.Written, origin, out.Close()
}

// latestVersion returns the cluster's ID and current version. A version is the log index of a
// write. The result is at least as high as every acknowledged write, and lower than every later
// write.
func latestVersion(ctx context.Context, db *skiff.DB) (version uint64, cluster string, err error) {
	if _, err := db.Has(nil, nil); err != nil { // read barrier: the node applies all acknowledged writes
		return 0, "", err
	}
	s, err := db.NodeStats(ctx)
	return s.AppliedIndex, s.ClusterID, err
}
