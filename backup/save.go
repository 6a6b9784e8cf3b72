package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/outfile"
)

// Saved describes a file that [Save] has written.
type Saved struct {
	Path string
	skiff.BackupReport
}

// Save writes a backup into the directory dir, verifies it, and keeps the newest keep files. It creates
// dir if that is missing, but not its parent. db needs the permissions of [skiff.Cluster.Backup].
//
// The file gets its name, CLUSTER-VERSION-TIME.skiff, only after it was synced and read back from the
// disk. Only its owner can read it. Save writes 16 MiB per second at most, and starts over if its node
// stops meanwhile. It has no timeout of its own.
//
// Save then removes older files with such a name. It never removes one of another cluster, or with a
// higher version: after a start on an empty or an old disk, that may be the only copy of its data. If
// only a removal fails, Save returns the new file with the error.
//
// The errors are those of Backup and [Verify], a file system error, or a [*skiff.OptionError]. Calls may
// run concurrently, but one with a later backup can then prune the file that another returns.
func Save(ctx context.Context, db *skiff.DB, dir string, keep int) (saved Saved, err error) {
	switch {
	case dir == "":
		return saved, &skiff.OptionError{Field: "dir", Reason: "is empty"}
	case keep < 1:
		return saved, &skiff.OptionError{Field: "keep", Reason: fmt.Sprintf("is %d, but must be at least 1", keep)}
	}
	if err := createDir(dir); err != nil {
		return saved, wrap("save backup", err)
	}

	err = reopen.Do(func() (err error) {
		saved, err = writeFile(ctx, db, dir)
		return err
	})
	if err != nil {
		return Saved{}, err
	}
	return saved, wrap("remove old backups", prune(saved, keep))
}

// createDir creates a directory durably, unless it exists. Its parent must exist, so that a volume
// that is not mounted causes an error.
func createDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return datadir.SyncDir(filepath.Dir(filepath.Clean(dir)))
}

// writeFile writes a verified backup into dir. After an error, it leaves no file.
func writeFile(ctx context.Context, db *skiff.DB, dir string) (Saved, error) {
	f, err := outfile.Replace(filepath.Join(dir, "backup"), nil)
	if err != nil {
		return Saved{}, wrap("save backup", err)
	}

	_, err = db.Cluster().Backup(ctx, outfile.RateLimited(ctx, f, outfile.BackupRate))
	var report skiff.BackupReport
	if err == nil {
		report, err = verifyOnDisk(ctx, f.File)
	}
	if err != nil {
		f.Discard()
		return Saved{}, err
	}

	made := report.Time.UTC().Format("20060102T150405Z")
	f.Path = filepath.Join(dir, fmt.Sprintf("%s-%020d-%s.skiff", report.ClusterID, report.Version, made))
	return Saved{Path: f.Path, BackupReport: report}, wrap("save backup", f.Commit())
}

// verifyOnDisk syncs a backup, and verifies what the disk returns.
func verifyOnDisk(ctx context.Context, f *os.File) (skiff.BackupReport, error) {
	err := fsync.File(f)
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return skiff.BackupReport{}, wrap("save backup", err)
	}

	datadir.DropCache(f.Name())
	return Verify(ctx, f)
}

// prune removes the files of newest's cluster that sort before it, except for the last keep-1. The
// names sort by version, so a wrong clock cannot make a new backup look old.
func prune(newest Saved, keep int) error {
	dir, newestName := filepath.Split(newest.Path)
	entries, err := os.ReadDir(filepath.Clean(dir))
	if err != nil {
		return err
	}

	ownName := regexp.MustCompile(`^` + regexp.QuoteMeta(newest.ClusterID) + `-\d{20}-\d{8}T\d{6}Z\.skiff$`)
	var older []string
	for _, entry := range entries {
		if name := entry.Name(); entry.Type().IsRegular() && ownName.MatchString(name) && name < newestName {
			older = append(older, name)
		}
	}

	for _, name := range older[:max(len(older)-(keep-1), 0)] {
		if removeErr := os.Remove(filepath.Join(dir, name)); !errors.Is(removeErr, os.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	return err
}
