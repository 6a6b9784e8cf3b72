package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/kv/backup"
)

// withBackup opens the backup, and calls read if it belongs to this cluster's history. It adds to
// an error what still works.
func (u *undo) withBackup(ctx context.Context, read func(*backup.Reader) error) error {
	file, err := os.Open(u.backupPath)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // nothing was written

	var base *backup.Reader
	plain, err := cli.Gunzip(file)
	if err == nil {
		base, err = backup.NewReader(plain)
	}
	if err == nil && base.Manifest.ClusterID != u.Cluster {
		err = fmt.Errorf("%w: it is a backup of another cluster, %s", errWrongBackup, base.Manifest.ClusterID)
	}
	if err == nil {
		err = u.checkRollback(ctx, base.Manifest)
	}
	if err == nil {
		err = read(base)
	}

	const advice = "nothing was written. Try the newest backup from before the mistake. " +
		`Without the history, an intact backup still has the values of its time: see "Copy lost keys back" in docs/backup.md`
	switch {
	case errors.Is(err, skiff.ErrCompacted):
		return fmt.Errorf("the history no longer reaches back to %s, version %d\n%s",
			u.backupPath, base.Manifest.Index, advice)
	case base == nil, errors.Is(err, errWrongBackup), errors.Is(err, skiff.ErrCorrupt), errors.Is(err, skiff.ErrCursor):
		return fmt.Errorf("%s: %w\n%s", u.backupPath, err, advice)
	}
	return err
}

var errWrongBackup = errors.New("wrong backup")

// checkRollback fails if a backup is from a history that a rollback of the cluster's disks has
// abandoned. m.Time is the highest timestamp up to the backup's version. If the cluster has a
// higher one up to there, it has issued those versions a second time.
func (u *undo) checkRollback(ctx context.Context, m backup.Manifest) error {
	if err := u.checkReached(ctx, m.Index); err != nil {
		return err
	}
	if m.Time == 0 {
		return nil
	}

	requestCtx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	written, err := u.db.TimeOf(requestCtx, m.Index)
	if errors.Is(err, skiff.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	// TimeOf is too early by up to a thirtieth of the age: two minutes for a backup of an hour ago.
	// Commits have exact times, but may have left the history.
	limit := time.UnixMicro(m.Time)
	if !written.After(limit) {
		if written, err = u.lastCommitTime(ctx, m.Index); err != nil {
			return err
		}
	}

	if written.After(limit) {
		return fmt.Errorf("%w: the cluster's disks were rolled back to before this backup, so its version %d has other data",
			errWrongBackup, m.Index)
	}
	return nil
}

// checkReached fails if the cluster is behind a version that it once had.
func (u *undo) checkReached(ctx context.Context, version uint64) error {
	current := *u
	current.db = u.db.WithConsistency(skiff.LinearizableReads)
	now, err := current.latest(ctx)
	if err == nil && now < version {
		return fmt.Errorf("%w: the cluster's disks were rolled back from version %d or later, and it is now at %d",
			errWrongBackup, version, now)
	}
	return err
}

// checkPlanRollback fails if a saved plan is from an abandoned history. Its values come from the
// backup and from the commits up to the mistake, so the mistake's last commit must still be the
// same. If that has left the history, only the backup is checked.
func (u *undo) checkPlanRollback(ctx context.Context, p *undoPlan) error {
	if err := cmp.Or(u.checkRollback(ctx, p.Backup), u.checkReached(ctx, p.Version)); err != nil ||
		p.Mistake.Version == 0 {
		return err
	}

	same := false
	err := u.eachCommit(ctx, p.Mistake.Version-1, p.Mistake.Version, func(c skiff.Commit) error {
		same = c.Time.Equal(p.Mistake.Time)
		return nil
	})
	if errors.Is(err, skiff.ErrCompacted) {
		return nil
	}
	if err == nil && !same {
		return fmt.Errorf("%w: the cluster's disks were rolled back, so its version %d has other data",
			errWrongBackup, p.Mistake.Version)
	}
	return err
}

// lastCommitTime returns the time of the last commit up to a version. It is zero if the history has
// none there that the caller may read. That is no error, since an undo needs only the history after
// its backup.
func (u *undo) lastCommitTime(ctx context.Context, version uint64) (last time.Time, err error) {
	const lookBack = 64 // log entries; those of elections, sessions and leases change no key
	after := version - min(version, lookBack)
	record := func(c skiff.Commit) error {
		last = c.Time
		return nil
	}

	allKeys := *u
	allKeys.Prefixes = nil
	err = allKeys.eachCommit(ctx, after, version, record)
	if errors.Is(err, skiff.ErrDenied) {
		err = u.eachCommit(ctx, after, version, record)
	}

	if errors.Is(err, skiff.ErrCompacted) || errors.Is(err, skiff.ErrDenied) {
		return last, nil
	}
	return last, err
}

// history reads the commits under the prefixes of an undo, in order.
type history struct {
	next    func() (skiff.Commit, error, bool)
	cancel  func() // interrupts next
	close   func()
	timeout time.Duration
	version uint64 // all commits up to it have been read
}

// openHistory returns the history after a version. The caller must close it.
func (u *undo) openHistory(ctx context.Context, after uint64) *history {
	var keys *util.Range
	options := []skiff.WatchOption{
		skiff.After(skiff.Cursor(fmt.Sprintf("%s:%d", u.Cluster, after))),
		skiff.ProgressEvery(0),
	}
	for i, prefix := range u.Prefixes {
		r := util.BytesPrefix([]byte(prefix))
		if i == 0 {
			keys = r
		} else {
			options = append(options, skiff.AndRange(r))
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	next, stop := iter.Pull2(u.db.Watch(ctx, keys, options...))
	return &history{
		next:    next,
		timeout: u.timeout,
		version: after,
		close:   func() { stop(); cancel(nil) },
		cancel: func() {
			cancel(fmt.Errorf("%w: no node has sent the history for %v", skiff.ErrUnreachable, u.timeout))
		},
	}
}

// readTo calls fn for each further commit up to a version, and possibly for one more. After an
// error, it reads nothing any more.
func (h *history) readTo(version uint64, fn func(skiff.Commit) error) error {
	stalled := time.AfterFunc(h.timeout, h.cancel) // a watch would wait for a leader without limit
	defer stalled.Stop()

	for h.version < version {
		commit, err, open := h.next()
		if err != nil || !open {
			return err
		}
		if commit.Version > h.version {
			stalled.Stop() // fn may wait for a pager
			if err := fn(commit); err != nil {
				return err
			}
			h.version = commit.Version
			stalled.Reset(h.timeout)
		}
	}
	return nil
}

// eachCommit calls fn for each commit with changes, after one version and up to another.
func (u *undo) eachCommit(ctx context.Context, after, last uint64, fn func(skiff.Commit) error) error {
	h := u.openHistory(ctx, after)
	defer h.close()
	return h.readTo(last, func(c skiff.Commit) error {
		if c.Version > last || len(c.Changes) == 0 {
			return nil
		}
		return fn(c)
	})
}
