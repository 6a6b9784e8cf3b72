package link

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// linkedCluster is one cluster of a link, and the state of replication from it to its peer.
type linkedCluster struct {
	*clusterHandle
	peer            *linkedCluster
	lookahead       *lookahead
	feed            *feed  // nil until followBoth opens it
	resumeCleanupAt []byte // where the next pass over the tombstones starts; only the cleaner uses it

	comparing      atomic.Bool   // compareAll runs, and the feed's changes wait for it
	checkedVersion atomic.Uint64 // the cluster's version at the last checkRestore
	tombstoneCount atomic.Int64  // as of the last cleanMetadata
	conflictCount  atomic.Int64  // entries that this run has added to the conflict log

	mu               sync.Mutex
	ownWrites        map[keyOrGroup]uint64      // versions of the link's copies that the feed has not returned yet
	lastOwnWrite     uint64                     // the greatest version that ownWrites has had
	waiting          map[keyOrGroup]*waitingKey // hot keys and groups whose exchange will be retried
	processed        position                   // each change up to here is merged, waiting, or refused
	progress         progress                   // the latest cursor, which may not be stored yet
	savedAt          time.Time                  // when the progress was last stored
	unsaved          bool                       // there were changes since savedAt
	latestVersion    uint64                     // the cluster's latest known version
	knowledge        versionMatrix              // which writes each cluster has merged, as far as this one knows
	knowledgeVersion uint64                     // the version at which the cluster had that knowledge
}

const maxBatch = 1 << 20 // bytes of changes that are merged at once

const noGoal = math.MaxUint64 // as a goalVersion: replicate until canceled

func (l *link) followBoth(ctx context.Context, goalVersion func(*linkedCluster) uint64) error {
	defer l.local.closeFeed()
	defer l.remote.closeFeed()

	withoutCursor := slices.DeleteFunc(l.clusters(), func(cluster *linkedCluster) bool {
		return cluster.processedPosition().Cursor != ""
	})
	if len(withoutCursor) > 0 { // no place in the feed to resume from, as in the first run
		if err := l.compareAll(ctx, withoutCursor...); err != nil {
			return err
		}
	}

	group, ctx := errgroup.WithContext(ctx)
	for _, cluster := range l.clusters() {
		group.Go(func() error { return l.follow(ctx, cluster, goalVersion(cluster)) })
	}
	return group.Wait()
}

var errGoalReached = errors.New("goal reached")

// follow merges the change feed of source into its peer, up to goalVersion. If the feed has been
// compacted past the cursor, it compares all keys instead, and then resumes.
func (l *link) follow(ctx context.Context, source *linkedCluster, goalVersion uint64) error {
	if source.feed == nil { // otherwise a comparison has opened it
		l.openFeed(ctx, source, source.processedPosition().Cursor)
	}

	for {
		group, groupCtx := errgroup.WithContext(ctx)
		group.Go(func() error { return source.feed.wait(groupCtx) })
		group.Go(func() error { return l.mergeQueued(groupCtx, source, source.feed.queue, goalVersion) })
		switch err := group.Wait(); {
		case errors.Is(err, errGoalReached):
			return nil
		case errors.Is(err, skiff.ErrCursor): // the cluster was restored, and lacks the cursor
			return handleRollback(ctx, source.clusterHandle)
		case !errors.Is(err, skiff.ErrCompacted):
			return err
		}

		if merged, _, _ := source.mergedPosition(); merged.Version >= goalVersion {
			return nil // the gap is after the goal
		}
		if err := l.compareAll(ctx, source); err != nil {
			return err
		}
	}
}

// mergeQueued merges batches of source's commits into its peer, and retries keys that were too hot.
// It passes a comparison's copies even after goalVersion, or the next run would check each of them.
func (l *link) mergeQueued(
	ctx context.Context, source *linkedCluster, queue *backlog.Queue[skiff.Commit], goalVersion uint64,
) error {
	source.mu.Lock()
	lastCopy := source.lastOwnWrite
	source.mu.Unlock()

	for catchUp := backlog.NewCatchUp(); ; {
		takeCtx, cancel := ctx, func() {}
		if _, waiting, _ := source.mergedPosition(); waiting > 0 {
			takeCtx, cancel = context.WithTimeout(ctx, retryInterval) // retry even without new commits
		}
		commits, _ := queue.Take(takeCtx, maxBatch) // it fails only if the context is done
		cancel()
		if ctx.Err() != nil {
			return errs.ContextCause(ctx)
		}

		processed := source.processedPosition()
		firstChange := slices.IndexFunc(commits, hasChanges)
		isBacklog := firstChange >= 0 && catchUp.Includes(time.UnixMicro(source.timestamp(commits[firstChange].Time)))
		changes := l.latestChanges(commits, isBacklog)
		source.addRetries(changes)
		if err := l.mergeBatch(ctx, source, changes); err != nil {
			return err
		}

		for _, commit := range commits {
			processed = processed.after(commit)
		}
		if err := l.advance(ctx, source, processed, len(changes) > 0, goalVersion); err != nil {
			return err
		}
		if merged, _, _ := source.mergedPosition(); merged.Version >= goalVersion && processed.Version >= lastCopy {
			return errGoalReached
		}
	}
}

func hasChanges(c skiff.Commit) bool { return len(c.Changes) > 0 }

func (l *link) latestChanges(commits []skiff.Commit, lowPriority bool) map[keyOrGroup]*keyChange {
	changes := map[keyOrGroup]*keyChange{}
	for _, commit := range commits {
		for _, ch := range commit.Changes {
			key := l.keyOrGroupOf(ch.Key)
			change := &keyChange{
				version:     ch.Version,
				time:        commit.Time,
				expiry:      ch.Expiry,
				expired:     ch.Expired,
				fromFeed:    !commit.Copy,
				lowPriority: lowPriority,
			}
			if earlier := changes[key]; earlier != nil {
				change.hasEarlierChange, change.deletion = true, earlier.deletion
				if change.expiry == skiff.ExpiryKept {
					change.expiry = earlier.expiry
				}
			}

			changes[key] = change // only the latest change of each key is merged
			if ch.Deleted {
				change.deletion = change
			} else {
				change.value = append([]byte{}, ch.Value...) // not nil, which would mean deleted
			}
		}
	}
	return changes
}
