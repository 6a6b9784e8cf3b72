package link

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// side is one cluster of a link.
type side struct {
	*site
	peer      *side
	lookahead *lookahead

	checkedAt  atomic.Uint64 // the cluster's version at the last meeting
	tombstones atomic.Int64  // that the cluster remembers
	conflicts  atomic.Int64  // entries of this run in the conflict log

	mu          sync.Mutex
	ownWrites   map[string]uint64 // by key: version of the link's latest write there
	progress    progress          // as it is stored
	reached     position          // up to where this run has come
	saved       time.Time         // when the progress was stored
	unsaved     bool              // there were changes since
	latest      uint64            // version, as far as known
	knowledge   versionMatrix     // as the cluster had it at version knownAt
	knowledgeAt uint64
}

// Bounds for changes that wait for the other cluster, in bytes.
const (
	maxQueued = 16 << 20
	maxBatch  = 1 << 20
)

func sizeOf(c skiff.Commit) (size int) {
	for _, ch := range c.Changes {
		size += len(ch.Key) + len(ch.Value) + 16
	}
	return size
}

// followBoth reconciles what changes in both clusters. It returns when it has reached the version that goal returns for
// each, if that is not 0.
func (l *link) followBoth(ctx context.Context, goal func(*side) uint64) error {
	var unknown []*side
	for _, s := range []*side{&l.a, &l.b} {
		if s.at().Cursor == "" {
			unknown = append(unknown, s)
		}
	}
	if len(unknown) > 0 {
		if err := l.compareAll(ctx, unknown...); err != nil {
			return err
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range []*side{&l.a, &l.b} {
		group.Go(func() error { return l.follow(ctx, s, goal(s)) })
	}
	return group.Wait()
}

func (l *link) follow(ctx context.Context, s *side, goal uint64) error {
	for {
		err := l.followOnce(ctx, s, goal)
		switch {
		case errors.Is(err, errReached):
			return nil
		case errors.Is(err, skiff.ErrCursor): // the cluster lacks what the link has received from it
			return renewAndRestart(ctx, s.site)
		case errors.Is(err, skiff.ErrCompacted):
			err = l.compareAll(ctx, s)
		}
		if err != nil {
			return err
		}
	}
}

var errReached = errors.New("the goal is reached")

func (l *link) followOnce(ctx context.Context, s *side, goal uint64) error {
	group, ctx := errgroup.WithContext(ctx)
	q, catchUp := backlog.New(maxQueued, sizeOf), backlog.NewCatchUp()
	group.Go(func() error { return l.watch(ctx, s, q, goal != 0) })
	group.Go(func() error {
		for {
			commits, err := q.Take(ctx, maxBatch)
			if err != nil {
				return err
			}
			changes := l.changesOf(commits)
			if first := slices.IndexFunc(commits, hasChanges); first >= 0 && catchUp.Includes(time.UnixMicro(s.timestamp(commits[first].Time))) {
				for _, c := range changes {
					c.backlog = true
				}
			}
			if err := l.reconcileAll(ctx, s, changes); err != nil {
				return err
			}
			if last := commits[len(commits)-1]; !last.Copy {
				reached := goal != 0 && last.Version >= goal
				if err := l.advance(ctx, s, last, len(changes) > 0, reached); err != nil {
					return err
				}
				if reached {
					return errReached
				}
			}
		}
	})
	return group.Wait()
}

func hasChanges(c skiff.Commit) bool { return len(c.Changes) > 0 }

func (l *link) watch(ctx context.Context, s *side, q *backlog.Queue[skiff.Commit], soon bool) error {
	options := []skiff.WatchOption{skiff.After(s.at().Cursor), skiff.ProgressEvery(time.Second)}
	if soon {
		options = append(options, skiff.ProgressEvery(0))
	}
	for commit, err := range s.db.Watch(ctx, util.BytesPrefix(l.options.Prefix), options...) {
		switch {
		case err != nil:
			return err
		case commit.Stale:
			continue
		case len(commit.Changes) == 0 && !commit.Copy:
			commit.Time = time.Now()
		}
		if err := q.Put(ctx, commit); err != nil {
			return err
		}
	}
	return errs.Ended(ctx)
}

// changesOf returns the latest change of each unit.
func (l *link) changesOf(commits []skiff.Commit) map[unit]*change {
	changes := map[unit]*change{}
	for _, commit := range commits {
		for _, ch := range commit.Changes {
			c := &change{version: ch.Version, time: commit.Time, deleted: ch.Deleted, compared: commit.Copy}
			if !ch.Deleted {
				c.value = append([]byte{}, ch.Value...) // not nil
			}
			u := l.unitOf(ch.Key)
			if earlier := changes[u]; earlier != nil {
				c.replaces, c.deletion = true, earlier.deletion
			}
			if c.deleted {
				c.deletion = c
			}
			changes[u] = c
		}
	}
	return changes
}
