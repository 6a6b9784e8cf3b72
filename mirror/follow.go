package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/freshness"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// splitCursor parses a cursor, which has the form "CLUSTER:VERSION" or "CLUSTER:VERSION:HASH".
func splitCursor(c skiff.Cursor) (cluster string, version uint64, err error) {
	cluster, rest, _ := strings.Cut(string(c), ":")
	number, _, _ := strings.Cut(rest, ":")
	if version, err = strconv.ParseUint(number, 10, 64); err != nil {
		return "", 0, fmt.Errorf("cursor %q: %w", c, err)
	}
	return cluster, version, nil
}

const (
	// idleInterval is the interval between heartbeats, and between writes of the record while the
	// source has no changes.
	idleInterval = 10 * time.Second
	// originsInterval is the interval between checks for a replication cycle.
	originsInterval = 30 * time.Second
	// maxWatched is the maximum number of ranges in one watch.
	maxWatched = 64
	// maxQueued limits the bytes of changes that are buffered for the target, also during the
	// initial copy. A single commit may exceed it. Further commits stay in the source's Raft log.
	maxQueued = 64 << 20
)

// follow applies the source's commits to the target. It starts after m.record.Cursor, the position
// in the source's change feed that the copy has reached. Commits that arrive while the target
// writes a batch are buffered, and form the next batch.
func (m *replicator) follow(ctx context.Context) error {
	buffer := m.buffered // a comparison leaves the commits that arrived while it copied
	m.buffered = nil
	if buffer == nil {
		buffer = m.bufferChanges(ctx, m.record.Cursor)
	}
	defer buffer.close()

	if m.record.Expiries == expiriesUnmarked {
		if err := m.awaitExpiries(ctx); err != nil {
			return err
		}
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return buffer.wait(ctx) }) // fails if the watch fails
	// fails on a replication cycle, or if a peer refuses the connection
	group.Go(func() error { return m.watchOrigins(ctx) })
	group.Go(func() error {
		for {
			commits, err := buffer.queue.Take(ctx, min(m.limits.MaxBatchSize/2, batchSize))
			if err == nil {
				err = m.applyInParts(ctx, commits)
			}
			if err != nil {
				return err
			}

			if m.record.Expiries == expiriesUnmarked {
				return errCanMark
			}
			if m.options.Once && m.record.Version >= m.goalVersion {
				return errCaughtUp
			}
		}
	})

	return group.Wait()
}

// applyInParts applies the commits in several batches if one is too much work for the target's indexes.
// It never splits a commit.
func (m *replicator) applyInParts(ctx context.Context, commits []skiff.Commit) error {
	err := m.applyWithSpace(ctx, commits)
	if !errors.Is(err, session.ErrIndexWork) || len(commits) < 2 {
		return err
	}

	for len(commits) > 1 && commits[0].Version <= m.record.Version {
		commits = commits[1:] // applyWithSpace has applied it separately, or it is a notification
	}
	for part := range slices.Chunk(commits, (len(commits)+1)/2) {
		if err := m.applyInParts(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// addHistoryHash completes a snapshot's cursor, which lacks the hash of the last write up to it.
// With that hash, a later watch detects that the source was rolled back. addHistoryHash takes the
// complete cursor from the first event of a watch that starts at c. Any readable range will do.
func (m *replicator) addHistoryHash(ctx context.Context, c skiff.Cursor) (skiff.Cursor, error) {
	for commit, err := range m.source.Watch(ctx, &m.mapping.copiedSections()[0].keys, skiff.After(c)) {
		return commit.Cursor, err
	}
	return "", errs.ContextCause(ctx)
}

// changeBuffer buffers the commits that a watch on the source delivers.
type changeBuffer struct {
	queue  *backlog.Queue[skiff.Commit]
	cancel context.CancelFunc
	done   chan struct{}
	err    error // valid once done is closed
}

// bufferChanges starts to buffer the commits after a cursor. The caller must close the result.
func (m *replicator) bufferChanges(ctx context.Context, after skiff.Cursor) *changeBuffer {
	ctx, cancel := context.WithCancel(ctx)
	buffer := &changeBuffer{queue: backlog.New(maxQueued, commitSize), cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(buffer.done)
		buffer.err = m.queueCommits(ctx, after, buffer.queue)
	}()
	return buffer
}

// wait blocks until the watch stops or ctx is done, and returns the reason.
func (b *changeBuffer) wait(ctx context.Context) error {
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return errs.ContextCause(ctx)
	}
}

func (b *changeBuffer) close() {
	b.cancel()
	<-b.done
}

// queueCommits watches the mirrored keys, and queues the commits and progress notifications after a
// cursor. It drops notifications that are marked as stale.
func (m *replicator) queueCommits(ctx context.Context, after skiff.Cursor, q *backlog.Queue[skiff.Commit]) error {
	options := []skiff.WatchOption{skiff.After(after), skiff.ProgressEvery(freshness.Interval)}
	if m.options.Once {
		options = append(options, skiff.ProgressEvery(0)) // as often as possible, to finish early
	}

	sections := m.mapping.copiedSections()
	if len(sections) > maxWatched { // watch the whole prefix; toOperation filters excluded keys
		sections = []section{{keys: *m.mapping.sourceRange()}}
	}
	for _, s := range sections[1:] {
		options = append(options, skiff.AndRange(&s.keys))
	}

	for commit, err := range freshness.DateNotifications(m.source.Watch(ctx, &sections[0].keys, options...)) {
		if err != nil {
			return err
		}
		if commit.Stale {
			continue
		}
		if err := q.Put(ctx, commit); err != nil {
			return err
		}
	}
	return errs.ContextCause(ctx)
}

// watchOrigins periodically checks for a replication cycle, which mirrors started later can create.
// It returns an error, which stops the mirror, if the source has become a copy of the target, or if
// another cluster has replaced one side.
func (m *replicator) watchOrigins(ctx context.Context) error {
	for {
		if !syncutil.Sleep(ctx, originsInterval) {
			return errs.ContextCause(ctx)
		}

		timeoutCtx, cancel := context.WithTimeout(ctx, startTimeout)
		origins, err := m.findOrigins(timeoutCtx)
		cancel()
		isOtherCluster := errors.Is(err, skiff.ErrPeerRefused) && !client.IsCredentialRefusal(err)
		if errors.Is(err, ErrOverlap) || isOtherCluster {
			return err
		}
		if err == nil {
			m.currentOrigins.Store(&origins)
		}
	}
}

// apply writes the commits to the target, in one batch with the record that holds the mirror's new
// position in the source. If the commits are only progress notifications, it writes at most once
// per idleInterval, or when a run with Options.Once has caught up.
func (m *replicator) apply(ctx context.Context, commits []skiff.Commit) error {
	next := m.record
	var data batch
	size := 0    // bytes in data
	changes := 0 // changes in the commits, including those that are not mirrored
	lowPriority := false
	if o := m.currentOrigins.Load(); o != nil {
		next.Origins = *o // where the data comes from; other mirrors read it to detect cycles
	}

	for _, c := range commits {
		for _, ch := range c.Changes {
			if op, ok := m.mapping.toOperation(ch); ok {
				data = append(data, op)
				size += op.size()
			}
		}

		if changes == 0 && len(c.Changes) > 0 { // the oldest change decides whether this is a backlog
			lowPriority = m.catchUp.Includes(c.Time)
		}
		changes += len(c.Changes)

		next.Cursor, next.Version = c.Cursor, c.Version
		if c.Time.After(next.Current) { // a notification can be older than the changes before it
			next.Current = c.Time // the copy has all writes up to this time
		}
		if len(c.Changes) > 0 {
			next.Time = c.Time // the time of the latest change
			next.noteWitness(c.Version, c.Time)
		}
	}

	if now := time.Now(); next.Current.After(now) {
		next.Current = now // the source's clock is ahead, which would hide a lag or a crash
	}

	reachedGoal := m.options.Once && next.Version >= m.goalVersion
	if reachedGoal && next.Current.Before(m.startedAt) {
		next.Current = m.startedAt // the copy has all writes from before the start of the run
	}
	recordIsRecent := next.Current.Sub(m.record.Current) < idleInterval
	if changes == 0 && !reachedGoal && recordIsRecent {
		m.updateStatus(func(s *Status) { s.Version, s.Current = next.Version, next.Current })
		return nil // a later write of the record covers this progress
	}

	if err := m.throttle(ctx, size); err != nil {
		return err
	}

	next.Expiries = next.Expiries.after(data)
	if err := m.save(ctx, data, next, lowPriority); err != nil {
		return err
	}

	m.reportCopied(len(data), size)
	return nil
}

// throttle blocks until Options.Rate allows size more bytes.
func (m *replicator) throttle(ctx context.Context, size int) error {
	if m.options.Rate <= 0 {
		return nil
	}
	for burst := m.limiter.Burst(); size > 0; size -= burst { // WaitN refuses more than a burst
		if err := m.limiter.WaitN(ctx, min(size, burst)); err != nil {
			return err
		}
	}
	return nil
}

// commitSize returns the approximate number of bytes that a commit adds to a batch.
func commitSize(c skiff.Commit) (size int) {
	for _, ch := range c.Changes {
		size += operation{key: ch.Key, value: ch.Value, expiry: ch.Expiry}.size()
	}
	return size
}
