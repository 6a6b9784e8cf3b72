// Package backup saves, verifies and restores the backups that [skiff.Cluster.Backup] writes.
//
// A restore always creates a new cluster; there is no in-place restore. Start the new cluster
// alongside the old one, check its data, and then point the clients at the new addresses. To copy
// the keys of a backup into a running cluster, use 'skiff load'.
package backup

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// ErrNotBackup means that a file is not a Skiff backup.
var ErrNotBackup = backup.ErrNotBackup

// Verify reads and checks a whole backup. It returns [skiff.ErrCorrupt] if the backup is truncated
// or modified, [skiff.ErrOutdated] if restoring it needs a newer version of Skiff, [ErrNotBackup],
// or the error of ctx or r.
func Verify(ctx context.Context, r io.Reader) (skiff.BackupReport, error) {
	var report skiff.BackupReport
	backupReader, err := backup.NewReader(contextReader{ctx, r})
	if err != nil {
		return report, wrap("verify backup", err)
	}

	for err == nil {
		err = backupReader.Next(func(key, _ []byte) error {
			if keyspace.Users.Has(key) {
				report.Keys++
			}
			return nil
		})
	}
	if !errors.Is(err, io.EOF) {
		return skiff.BackupReport{}, wrap("verify backup", err)
	}

	manifest := &backupReader.Manifest
	report.ClusterID = manifest.ClusterID
	report.Version = manifest.Index
	report.Time = time.UnixMicro(manifest.Made)
	return report, nil
}

// contextReader is an io.Reader that fails once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

// Read implements io.Reader.
func (r contextReader) Read(b []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, errs.ContextCause(r.ctx)
	}
	return r.r.Read(b)
}

func wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &skiff.Error{Op: op, Err: err}
}
