package link

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/shell"
)

// A cluster that was started from a copy of its data directories may replace the original, or run
// beside it. Only a person knows which. So it takes a new site id, and pauses its partners in the
// same write. A recovery or relocation shows in the cluster ID. A copy that has kept that ID shows
// only to a link, like a rollback; see checkHistories.

// ErrPaused means that a cluster has paused a link by itself; see [Partner.PauseReason].
var ErrPaused = errors.New("the link is paused")

// pauseCause says why a cluster has paused its partners. It begins a [Partner.PauseReason].
type pauseCause string

const (
	causeNewClusterID pauseCause = "this cluster was recovered or relocated"
	causeRestore      pauseCause = "this cluster was restored from a backup"
	causeRollback     pauseCause = "this cluster was rolled back, or is a copy of another one"
)

func (p *Partner) pauseFor(cause pauseCause) {
	if p.PauseReason == "" {
		p.PauseAcknowledged = p.Paused // a person's earlier pause still silences the alert
	}

	p.Paused = true
	p.Accept = false // the consent was for the original
	p.PauseReason = fmt.Sprintf("%s; unless its original still runs, continue with 'skiff link resume %s'",
		cause, shell.Quote(p.Name))
}

// inheritPause prepares p to replace a stored partner. Only a caller that has seen the reason of an
// automatic pause can end it.
func (p *Partner) inheritPause(stored Partner) {
	if stored.PauseReason != "" && p.PauseReason != stored.PauseReason {
		p.Paused = true
		p.PauseReason = stored.PauseReason
		p.PauseAcknowledged = stored.PauseAcknowledged
		p.Accept = p.Accept && stored.Accept
	}

	if !p.Paused {
		p.PauseReason = ""
		p.PauseAcknowledged = false
	}
}

// pauseInBatch pauses all partners. The conditions hold while those are unchanged.
func (c *clusterHandle) pauseInBatch(
	ctx context.Context, batch *leveldb.Batch, cause pauseCause,
) (unchanged []skiff.Condition, err error) {
	err = c.scanMetadata(ctx, string(partnerKey("")), nil /* from */, func(name, encoded []byte) error {
		var p Partner
		if err := json.Unmarshal(encoded, &p); err != nil {
			return err
		}

		p.pauseFor(cause)
		key := partnerKey(string(name))
		unchanged = append(unchanged, skiff.IfValue(key, encoded))
		return putJSONInBatch(batch, key, &p)
	})
	return unchanged, err
}

// handleRollback gives a rolled-back cluster a new site id, and pauses its partners. Its errRestored
// makes withLink start over.
func handleRollback(ctx context.Context, cluster *clusterHandle) error {
	for {
		batch := new(leveldb.Batch)
		unchanged, err := cluster.pauseInBatch(ctx, batch, causeRollback)
		if err == nil {
			err = replaceSiteID(ctx, cluster, batch, unchanged...)
		}
		if err != nil && !errors.Is(err, skiff.ErrConflict) {
			return err
		}

		// After a conflict, either another link was faster, or a partner has changed.
		if id, err := cluster.readSiteID(ctx); err != nil {
			return err
		} else if id != cluster.id {
			return errRestored
		}
	}
}

// bindToCluster records the cluster's ID in its link metadata. If that was written under another ID,
// it also replaces the site id, and pauses the partners. It must precede any use of those.
func bindToCluster(ctx context.Context, db *skiff.DB) error {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum))
	for {
		if err := cluster.tryBind(ctx); !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}

// openBoundCluster is openCluster after bindToCluster.
func openBoundCluster(ctx context.Context, db *skiff.DB) (*clusterHandle, error) {
	if err := bindToCluster(ctx, db); err != nil {
		return nil, err
	}
	return openCluster(ctx, db)
}

// tryBind is one attempt of bindToCluster. It returns [skiff.ErrConflict] after a concurrent change.
func (c *clusterHandle) tryBind(ctx context.Context) error {
	bound, version, err := readValue(ctx, c.meta, []byte(clusterKey))
	if err != nil {
		return err
	}
	stats, err := c.db.NodeStats(ctx) // after a linearizable read, the node knows the ID
	if err != nil || stats.ClusterID == string(bound) || stats.ClusterID == "" {
		return err
	}
	inherited, err := c.isInherited(ctx, bound, stats.ClusterID)
	if err != nil {
		return err
	}

	batch := new(leveldb.Batch)
	batch.Put([]byte(clusterKey), []byte(stats.ClusterID))
	sameBinding := skiff.IfVersion([]byte(clusterKey), version)
	if !inherited {
		_, err := c.meta.WriteIf(ctx, batch, sameBinding)
		return err
	}

	unchanged, err := c.pauseInBatch(ctx, batch, causeNewClusterID)
	if err != nil {
		return err
	}
	if c.id, err = c.readSiteID(ctx); err != nil {
		return err
	}
	if c.id != "" {
		return replaceSiteID(ctx, c, batch, append(unchanged, sameBinding)...)
	}
	_, err = c.meta.WriteIf(ctx, batch, append(unchanged, sameBinding)...) // no link has run yet
	return err
}

// isInherited reports whether the link metadata was written under another ID than clusterID. bound is
// the value of clusterKey.
func (c *clusterHandle) isInherited(ctx context.Context, bound []byte, clusterID string) (bool, error) {
	if string(bound) == clusterID {
		return false, nil
	}

	// 0.20.0 and earlier store the ID only in the cursors, so bound can be missing, or outdated after a
	// downgrade. The cursor of a removed link can be outdated too.
	hasOwn, hasOther := false, bound != nil
	err := scanJSON(ctx, c, progressPrefix, func(_ []byte, p progress) error {
		latest := cmp.Or(p.Ahead, &p.position)
		if id, _, hasCursor := strings.Cut(string(latest.Cursor), ":"); hasCursor {
			hasOwn = hasOwn || id == clusterID
			hasOther = hasOther || id != clusterID
		}
		return nil
	})
	return hasOther && !hasOwn, err
}

// showPendingPause marks partners as paused if bindToCluster has yet to store that.
func (c *clusterHandle) showPendingPause(ctx context.Context, partners []PartnerStatus, clusterID string) error {
	bound, _, err := readValue(ctx, c.meta, []byte(clusterKey))
	if err != nil || clusterID == "" {
		return err
	}
	if inherited, err := c.isInherited(ctx, bound, clusterID); !inherited {
		return err
	}

	for i := range partners {
		partners[i].pauseFor(causeNewClusterID)
	}
	return nil
}
