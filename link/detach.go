package link

import (
	"context"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// ofPast has the prefixes of what a cluster remembers of its links, besides partners, their status, and conflicts.
var metadataPrefixes = []string{"progress/", "met/", "knowledge/", recordPrefix, tombstonePrefix, refusedPrefix}

// Detach pauses all partners of a cluster, and makes it one that was never linked. Call it after the cluster was restored from a
// backup, and before it takes writes. The links that partners have with it stop with [ErrStranger], so nothing is written to either
// side until somebody adds the partner again. Then the later of two changes counts, also if it is a deletion.
//
// It returns the names of the partners that were not paused before.
func Detach(ctx context.Context, db *skiff.DB) (paused []string, err error) {
	partners, err := Partners(ctx, db)
	if err != nil {
		return nil, err
	}
	for _, p := range partners {
		if p.Paused {
			continue
		}
		p.Paused = true
		if err := SetPartner(ctx, db, p.Partner); err != nil {
			return paused, err
		}
		paused = append(paused, p.Name)
	}
	own := db.Extension(extension)
	for _, prefix := range metadataPrefixes {
		if _, err := own.DeleteRange(ctx, util.BytesPrefix([]byte(prefix))); err != nil {
			return paused, wrap("detach", err)
		}
	}
	return paused, wrap("detach", own.WithContext(ctx).Delete([]byte(identityKey), nil))
}
