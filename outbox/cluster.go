package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// OtherClusterError means that the outbox has connected to another cluster than the one that it is
// bound to. It delivers nothing there; see Options.Accept.
type OtherClusterError struct {
	Bound string // ID of the cluster that has received the outbox's events, or else Options.Accept
	Found string // ID of the cluster that answers
}

func (e *OtherClusterError) Error() string {
	return fmt.Sprintf("the outbox belongs to cluster %s, but has reached cluster %s, and keeps its events; "+
		"correct the addresses, or send all events there from now on with Options.Accept (--accept %[2]s)",
		e.Bound, e.Found)
}

// checkCluster returns an [*OtherClusterError] unless the outbox may deliver over this connection.
// One check is enough, because a handle never moves to another cluster.
func (d *delivery) checkCluster(ctx context.Context) error {
	found, err := identify(ctx, d.db)
	if err != nil {
		return err
	}
	d.clusterID, d.recoveredFrom = found.ClusterID, found.RecoveredFrom

	bound, err := d.spool.boundCluster()
	if err != nil || bound == found.ClusterID {
		return err
	}

	own := cmp.Or(bound, strings.ToLower(d.options.Accept))
	accepted := strings.EqualFold(d.options.Accept, found.ClusterID) || slices.Contains(found.RecoveredFrom, own)
	if own != "" && !accepted {
		return &OtherClusterError{Bound: own, Found: found.ClusterID}
	}

	switch lasts, err := hasDisks(ctx, d.db, found); {
	case err != nil || !lasts: // a cluster in memory gets a new ID with each restart
		return err
	case bound == "": // a cluster that refuses the events must not become the outbox's own
		d.toBind = found.ClusterID
		return nil
	}

	d.options.Logger.Warn("outbox now belongs to another cluster",
		"outbox", d.spool.dir, "was", bound, "is", found.ClusterID)
	return d.spool.bind(found.ClusterID)
}

// identify returns the statistics of the node that serves db, once they have the cluster's ID. A
// new cluster gets its ID shortly after its first leader.
func identify(ctx context.Context, db *skiff.DB) (skiff.Stats, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	for {
		stats, err := db.NodeStats(ctx)
		if err != nil || stats.ClusterID != "" {
			return stats, err
		}
		if !syncutil.Sleep(ctx, 100*time.Millisecond) {
			return stats, fmt.Errorf("node %s does not know its cluster yet: %w", stats.Address, ctx.Err())
		}
	}
}

// hasDisks reports whether the node that serves db, or a voter of its cluster, has a disk.
func hasDisks(ctx context.Context, db *skiff.DB, node skiff.Stats) (bool, error) {
	const inMemory = "memory"
	if node.LogStore != inMemory {
		return true, nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	members, err := db.Cluster().Peers(ctx)
	return slices.ContainsFunc(members, func(m skiff.MemberStatus) bool {
		return m.Voter && m.Stats != nil && m.Stats.LogStore != inMemory
	}), err
}

// boundCluster returns the ID of the outbox's cluster, or "" if it has none yet.
func (s *spool) boundCluster() (id string, err error) {
	err = s.withDB(func(db *leveldb.DB) error {
		value, err := db.Get(clusterKey, nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil
		}
		id = string(value)
		return err
	})
	return id, err
}

// bind stores the ID of the outbox's cluster.
func (s *spool) bind(id string) error {
	return s.withDB(func(db *leveldb.DB) error {
		return db.Put(clusterKey, []byte(id), &opt.WriteOptions{Sync: true})
	})
}
