package data

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
)

// checkLevelDB rejects flags that apply only to files if --leveldb is set, and vice versa.
func (o *loadOptions) checkLevelDB(cmd *cobra.Command) error {
	if o.levelDB == "" {
		if cmd.Flags().Changed("name") {
			return cli.Usagef("--name is for --leveldb; a file has --resume")
		}
		return nil
	}
	for _, flag := range []string{
		"format", "quoting", "batch", "batch-bytes", "parallel", "max-line", "new-versions", "resume", "revive", "ttl",
	} {
		if cmd.Flags().Changed(flag) {
			return cli.Usagef("--%s is for files, and not for --leveldb", flag)
		}
	}
	return nil
}

// loadLevelDB imports a goleveldb directory. It reports the progress of an earlier, interrupted
// import, and prints a summary at the end.
func loadLevelDB(ctx context.Context, e *cli.Env, db *skiff.DB, o *loadOptions) error {
	dir := o.levelDB
	bar := cli.NewProgress(e.Stderr, -1)
	defer bar.Done()

	begun := time.Now()
	var initial *importleveldb.Progress // the first report: what an earlier import has loaded
	p, err := importleveldb.Load(ctx, db.InBackground(), dir, importleveldb.Options{
		Name:    o.name,
		Timeout: o.timeout,
		Progress: func(p importleveldb.Progress) {
			if initial == nil {
				initial = &p
				if p.Resumed {
					fmt.Fprintf(e.Stderr, "%d records are loaded already\n", p.Keys)
				}
				if p.Changed {
					fmt.Fprintln(e.Stderr, "the directory has changed since an interrupted load, so the load starts over; "+
						"keys that were deleted from it since then may still be in the cluster")
				}
			}
			bar.Show(p.Bytes, p.Total)
		},
	})
	bar.Done()
	if err != nil && initial != nil {
		return fmt.Errorf("%w\n%d records are loaded; the same command continues from there", err, p.Keys)
	}
	if err != nil {
		return err
	}

	fmt.Fprintln(e.Stderr, loadSummary(p.Keys-initial.Keys, p.Bytes-initial.Bytes, time.Since(begun)))
	return nil
}
