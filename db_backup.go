package skiff

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
)

// BackupReport describes a backup.
type BackupReport struct {
	ClusterID string    `json:"cluster_id"` // hexadecimal
	Version   uint64    `json:"version"`    // the backup includes exactly the writes up to this version
	Time      time.Time `json:"time"`       // when the backup was made
	Keys      uint64    `json:"keys"`       // number of keys, excluding extension keys
}

// Backup streams a point-in-time backup of the whole cluster to w. The backup includes every write
// acknowledged before the call. It also includes versions, permissions, the placement policy, and
// the data of extensions such as mirrors and links. Backup does not block writes. Use package
// backup to verify and restore the result.
//
// Backup reads from the node that serves this handle only as fast as w accepts data, so a slow
// writer limits the load. It needs a few MiB of memory, or enough for the largest value. It
// requires the admin permission.
//
// After an error, the data written to w is not a valid backup. If the node stops, the error is
// [ErrViewLost]; call Backup again with an empty file. The error is [ErrUnsupported] if the node's
// version cannot make backups.
func (c Cluster) Backup(ctx context.Context, w io.Writer) (BackupReport, error) {
	if err := c.db.ok(); err != nil {
		return BackupReport{}, err
	}
	r, err := c.backup(ctx, w)
	return r, c.db.wrap(ctx, "back up", err)
}

func (c Cluster) backup(ctx context.Context, w io.Writer) (r BackupReport, err error) {
	v, err := openView(ctx, c.db.backend, LinearizableReads)
	if err != nil {
		return r, err
	}
	defer v.Release()
	defer keepViewOpen(ctx, v, nil)()
	m, err := backup.Write(ctx, w, func(ctx context.Context, after []byte) (backup.Piece, error) {
		if ctx.Err() != nil {
			return backup.Piece{}, contextError(ctx)
		}
		p, err := v.Backup(ctx, after)
		r.Keys += p.Part.Keys
		return p, explainUnsupportedBackup(err)
	})
	if err != nil {
		return BackupReport{}, err
	}
	r.ClusterID, r.Version, r.Time = m.ClusterID, m.Index, time.UnixMicro(m.Made)
	return r, nil
}

// keepViewOpen periodically reads the key name from a view, so that the node does not close the
// view as idle. It runs until stop is called.
func keepViewOpen(ctx context.Context, v database.View, name []byte) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		for range syncutil.Every(ctx, client.RenewView) {
			_, _ = v.Has(ctx, name, nil) // the caller's next read reports any error
		}
	})
	return func() { cancel(); reading.Wait() }
}

// explainUnsupportedBackup turns the "unknown method" reply of an old node (commit d00be48 or
// earlier) into ErrUnsupported. It returns other errors unchanged.
func explainUnsupportedBackup(err error) error {
	if err != nil && !errors.Is(err, errs.ErrViewLost) && strings.HasSuffix(err.Error(), fmt.Sprintf("method %d", protocol.MethodBackup)) {
		return fmt.Errorf("%w: the node runs a version that cannot make backups; upgrade it, or use another node", ErrUnsupported)
	}
	return err
}
