package link

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
)

// maxLookahead bounds the deletions in a lookahead, to about 70 MB; further ones get no timestamp.
// Commits need no bound of their own, because a cluster's history has at most as many.
const maxLookahead = 1 << 20

// lookahead indexes a cluster's feed beyond the changes that the link has merged. A snapshot can
// show such changes, and only the feed has their exact times. It supplies nothing but timestamps
// and the causes of deletions, so a missing entry can only change the winner of a conflict.
type lookahead struct {
	extending *semaphore.Weighted // held while an extra watch extends the index
	seed      maphash.Seed

	mu            sync.Mutex
	end           position              // the index covers the feed up to here
	commits       []commitTime          // ascending
	deletions     map[uint64][]deletion // ascending, by the hash of a keyOrGroup
	deletionCount int                   // total number of entries in deletions
}

type deletion struct {
	version uint64
	expired bool
}

// countUpTo returns the number of ascending deletions up to a version.
func countUpTo(deletions []deletion, version uint64) int {
	return sort.Search(len(deletions), func(i int) bool { return deletions[i].version > version })
}

type commitTime struct {
	version uint64
	micros  int64
}

func newLookahead(from position) *lookahead {
	return &lookahead{
		extending: semaphore.NewWeighted(1),
		seed:      maphash.MakeSeed(),
		end:       from,
		deletions: map[uint64][]deletion{},
	}
}

func (l *link) addToLookahead(cluster *linkedCluster, commit skiff.Commit) {
	ahead := cluster.lookahead
	expired := map[uint64]bool{} // by the hash of each deleted key
	for _, ch := range commit.Changes {
		if ch.Deleted {
			expired[maphash.Comparable(ahead.seed, l.keyOrGroupOf(ch.Key))] = ch.Expired
		}
	}

	ahead.mu.Lock()
	defer ahead.mu.Unlock()
	if commit.Version <= ahead.end.Version { // already indexed: two watches add commits
		return
	}

	ahead.end = position{Cursor: commit.Cursor, Version: commit.Version}
	if hasChanges(commit) {
		ahead.commits = append(ahead.commits, commitTime{version: commit.Version, micros: commit.Time.UnixMicro()})
	}
	for hash, isExpiry := range expired {
		if ahead.deletionCount == maxLookahead {
			break
		}
		ahead.deletions[hash] = append(ahead.deletions[hash], deletion{version: commit.Version, expired: isExpiry})
		ahead.deletionCount++
	}
}

// searchCommits returns the index of a version in commits. The caller holds mu.
func (ahead *lookahead) searchCommits(version uint64) (int, bool) {
	return slices.BinarySearchFunc(ahead.commits, version, func(c commitTime, v uint64) int {
		return cmp.Compare(c.version, v)
	})
}

func (ahead *lookahead) dropUpTo(version uint64) {
	ahead.mu.Lock()
	defer ahead.mu.Unlock()

	n, _ := ahead.searchCommits(version + 1) // the number of commits up to version
	ahead.commits = ahead.commits[n:]

	for hash, versions := range ahead.deletions {
		n := countUpTo(versions, version)
		ahead.deletions[hash] = versions[n:]
		ahead.deletionCount -= n
		if n == len(versions) {
			delete(ahead.deletions, hash)
		}
	}
}

// lastDeletion returns a key's last deletion up to a version; zero if unknown.
func (ahead *lookahead) lastDeletion(key keyOrGroup, upTo uint64) deletion {
	ahead.mu.Lock()
	defer ahead.mu.Unlock()

	deletions := ahead.deletions[maphash.Comparable(ahead.seed, key)]
	if n := countUpTo(deletions, upTo); n > 0 {
		return deletions[n-1]
	}
	return deletion{}
}

// lastChangeTime returns the time of a put, or of a later deletion up to upTo; zero if unknown.
func (ahead *lookahead) lastChangeTime(key keyOrGroup, putVersion, upTo uint64) time.Time {
	putVersion = max(putVersion, ahead.lastDeletion(key, upTo).version)

	ahead.mu.Lock()
	defer ahead.mu.Unlock()
	if i, found := ahead.searchCommits(putVersion); found {
		return time.UnixMicro(ahead.commits[i].micros)
	}
	return time.Time{}
}

func (ahead *lookahead) endPosition() position {
	ahead.mu.Lock()
	defer ahead.mu.Unlock()
	return ahead.end
}

// extendLookahead watches the feed until the index of commit times reaches version upTo.
func (l *link) extendLookahead(ctx context.Context, cluster *linkedCluster, upTo uint64) error {
	ahead := cluster.lookahead
	if ahead.endPosition().Version >= upTo {
		return nil
	}

	if err := ahead.extending.Acquire(ctx, 1); err != nil {
		return err
	}
	defer ahead.extending.Release(1)

	if from := ahead.endPosition(); from.Version < upTo { // it may have grown during the wait
		for commit, err := range cluster.db.Watch(ctx, util.BytesPrefix(l.options.Prefix),
			skiff.After(from.Cursor), skiff.ProgressEvery(0)) {
			l.addToLookahead(cluster, commit)
			if err != nil || ahead.endPosition().Version >= upTo {
				return err
			}
		}
	}
	return nil
}

// timestampOf returns the time of a key's last change up to a version, in microseconds since 1970.
// putVersion is the version of its last put, or 0. If the history lacks the change, the result is
// too early: a put gets an estimate, and a deletion gets 0.
func (l *link) timestampOf(
	ctx context.Context, cluster *linkedCluster, key keyOrGroup, putVersion, upTo uint64,
) (int64, error) {
	switch err := l.extendLookahead(ctx, cluster, upTo); {
	case errors.Is(err, skiff.ErrCursor): // the cluster was restored, and reuses versions
		return 0, handleRollback(ctx, cluster.clusterHandle)
	case err != nil && !errors.Is(err, skiff.ErrCompacted):
		return 0, err
	}

	at, err := cluster.lookahead.lastChangeTime(key, putVersion, upTo), error(nil)
	if at.IsZero() && putVersion != 0 {
		at, err = cluster.db.TimeOf(ctx, putVersion)
	}
	return max(cluster.timestamp(at), 0), ignore(err, leveldb.ErrNotFound)
}
