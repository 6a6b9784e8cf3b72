package link

import (
	"context"
	"time"

	"github.com/skiffdb/skiff"
)

// CleanTombstones makes one pass over a cluster's tombstones now. A link does so each minute.
func CleanTombstones(ctx context.Context, db *skiff.DB, o Options) error {
	s, err := openCluster(ctx, db)
	if err != nil {
		return err
	}
	return (&linkedCluster{clusterHandle: s}).cleanTombstones(ctx, o.Prefix, time.Now().Add(-o.KeepDeletions))
}
