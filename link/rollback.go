package link

import (
	"context"
	"errors"
	"sync"

	"github.com/skiffdb/skiff"
)

// modifyJSON changes a cursor, the knowledge or the rollback counters with a compare-and-swap, and
// returns the key's new version.
//
// A call waits while the cluster is down, so it can be the first to reach a cluster that was rolled
// back meanwhile. Its value would claim writes that the cluster has lost, and links would take those
// as deleted. So it writes only if neither the key nor the counters are older than the link has seen
// them. Otherwise the cluster gets a new id, and the error is errRestored.
func modifyJSON[T any](ctx context.Context, cluster *clusterHandle, key []byte, change func(T) T) (uint64, error) {
	for {
		var value T
		version, err := cluster.readUnlessRolledBack(ctx, key, &value)
		if err != nil {
			return 0, err
		}

		version, err = cluster.swapUnlessRolledBack(ctx, key, version, change(value))
		if err == nil {
			cluster.seen.raise(key, version)
		}
		if !errors.Is(err, skiff.ErrConflict) { // retry only a lost compare-and-swap
			return version, err
		}
	}
}

// swapUnlessRolledBack writes a key that still has oldVersion, or returns [skiff.ErrConflict].
//
// That version alone does not rule out a rollback: the key can stay the same for a minute while
// changes are merged. So a key that is older than the counters also depends on their version. A
// newer key does not, because other links change the counters too, and a slow link would lose each swap.
func (c *clusterHandle) swapUnlessRolledBack(
	ctx context.Context, key []byte, oldVersion uint64, value any,
) (uint64, error) {
	sameKey := skiff.IfVersion(key, oldVersion)
	countersVersion := c.seen.get(c.countersKey)
	if oldVersion >= countersVersion {
		return c.putJSON(ctx, key, value, sameKey)
	}

	version, err := c.putJSON(ctx, key, value, sameKey, skiff.IfVersion(c.countersKey, countersVersion))
	raisedByThisLink := c.seen.get(c.countersKey) != countersVersion
	if !errors.Is(err, skiff.ErrConflict) || raisedByThisLink {
		return version, err
	}

	// Either another link has raised the counters, or a rollback has lowered them.
	if _, err := c.readUnlessRolledBack(ctx, c.countersKey, new(restoreCheck)); err != nil {
		return 0, err
	}
	return 0, skiff.ErrConflict
}

// readUnlessRolledBack is like readJSON, but reports a rollback if the link has seen a newer version.
func (c *clusterHandle) readUnlessRolledBack(ctx context.Context, key []byte, value any) (uint64, error) {
	seen := c.seen.get(key) // before the read, during which another goroutine can write the key
	version, err := readJSON(ctx, c.meta, key, value)
	if err != nil {
		return 0, err
	}
	if version < seen {
		return 0, handleRollback(ctx, c)
	}

	c.seen.raise(key, version)
	return version, nil
}

// seenVersions has the newest version that a link has read or written of some metadata keys.
type seenVersions struct {
	mu    sync.Mutex
	byKey map[string]uint64
}

func (s *seenVersions) get(key []byte) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byKey[string(key)]
}

func (s *seenVersions) raise(key []byte, version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = map[string]uint64{}
	}
	s.byKey[string(key)] = max(s.byKey[string(key)], version)
}
