package link

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
)

// maxLookahead bounds the deletions in a lookahead, to about 60 MB. Further ones have no time. A
// history has at most as many commits.
const maxLookahead = 1 << 20

// lookahead indexes a cluster's feed beyond the changes that the link has merged. A snapshot can
// show such changes, and only the feed has their exact times. It supplies nothing but timestamps,
// so a missing entry can only change the winner of a conflict.
type lookahead struct {
	extending *semaphore.Weighted // held while an extra watch extends the index
	seed      maphash.Seed

	mu        sync.Mutex
	end       position
	commits   []commitTime        // ascending
	deletions map[uint64][]uint64 // ascending versions, by the hash of a unit
	size      int                 // number of those versions
}

type commitTime struct {
	version uint64
	micros  int64
}

func newLookahead(from position) *lookahead {
	return &lookahead{extending: semaphore.NewWeighted(1), seed: maphash.MakeSeed(), end: from, deletions: map[uint64][]uint64{}}
}

// index adds a commit or a progress notification of s to its lookahead.
func (l *link) index(s *side, commit skiff.Commit) {
	a, deleted := s.lookahead, []uint64(nil)
	for _, ch := range commit.Changes {
		if ch.Deleted {
			deleted = append(deleted, maphash.Comparable(a.seed, l.unitOf(ch.Key)))
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if commit.Version <= a.end.Version {
		return
	}
	if a.end = (position{Cursor: commit.Cursor, Version: commit.Version}); hasChanges(commit) {
		a.commits = append(a.commits, commitTime{commit.Version, commit.Time.UnixMicro()})
	}
	for _, hash := range deleted[:min(len(deleted), maxLookahead-a.size)] {
		a.deletions[hash], a.size = append(a.deletions[hash], commit.Version), a.size+1
	}
}

// search returns the position of a version in a.commits. The caller holds a.mu.
func (a *lookahead) search(version uint64) (int, bool) {
	return slices.BinarySearchFunc(a.commits, version, func(c commitTime, v uint64) int { return cmp.Compare(c.version, v) })
}

// dropUpTo removes the entries up to a version.
func (a *lookahead) dropUpTo(version uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	n, _ := a.search(version + 1)
	a.commits = a.commits[n:]
	for hash, versions := range a.deletions {
		n, _ := slices.BinarySearch(versions, version+1)
		if a.deletions[hash], a.size = versions[n:], a.size-n; n == len(versions) {
			delete(a.deletions, hash)
		}
	}
}

// lastChange returns the time of a put, or of a later deletion up to a version. It is 0 if unknown.
func (a *lookahead) lastChange(u unit, put, upTo uint64) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	deletions := a.deletions[maphash.Comparable(a.seed, u)]
	if n, _ := slices.BinarySearch(deletions, upTo+1); n > 0 {
		put = max(put, deletions[n-1])
	}
	if i, found := a.search(put); found {
		return time.UnixMicro(a.commits[i].micros)
	}
	return time.Time{}
}

func (a *lookahead) position() position {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.end
}

// extend makes the lookahead of s reach a version. The link's own watch has usually got there.
func (l *link) extend(ctx context.Context, s *side, upTo uint64) error {
	a := s.lookahead
	if a.position().Version >= upTo {
		return nil
	}
	if err := a.extending.Acquire(ctx, 1); err != nil {
		return err
	}
	defer a.extending.Release(1)
	if from := a.position(); from.Version < upTo {
		for commit, err := range s.db.Watch(ctx, util.BytesPrefix(l.options.Prefix), skiff.After(from.Cursor), skiff.ProgressEvery(0)) {
			if l.index(s, commit); err != nil || a.position().Version >= upTo {
				return err
			}
		}
	}
	return nil
}

// timestampOf returns the time of a unit's last change up to a version, in microseconds since 1970.
// put is the version of its last put, or 0. If the history lacks the change, the result is too
// early: a put gets an estimate, and a deletion gets 0.
func (l *link) timestampOf(ctx context.Context, s *side, u unit, put, upTo uint64) (int64, error) {
	switch err := l.extend(ctx, s, upTo); {
	case errors.Is(err, skiff.ErrCursor): // the cluster was restored, and reuses versions
		return 0, renewAndRestart(ctx, s.site)
	case err != nil && !errors.Is(err, skiff.ErrCompacted):
		return 0, err
	}
	at, err := s.lookahead.lastChange(u, put, upTo), error(nil)
	if at.IsZero() && put != 0 {
		at, err = s.db.TimeOf(ctx, put)
	}
	return max(s.timestamp(at), 0), ignore(err, leveldb.ErrNotFound)
}
