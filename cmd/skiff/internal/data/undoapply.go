package data

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// Two checks keep an undo from overwriting a later write. Each write has the condition that its key
// is as the mistake left it. But an absent key has no version, so the condition misses a second
// deletion. The undo therefore also follows the history, up to its previous batch.

// apply makes the writes of a saved plan, in batches.
func (u *undo) apply(ctx context.Context, p *undoPlan) (err error) {
	file, err := os.OpenFile(u.planPath, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return u.checkFinished(ctx, p)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	newCommits := u.openHistory(ctx, p.Version)
	defer newCommits.close()
	if err := u.catchUp(ctx, p, newCommits); err != nil { // the confirmation may have taken long
		return err
	}

	maxKeys, maxBytes := 1000, 1<<20
	if limits, err := clusterLimits(ctx, u.db, u.timeout); err == nil {
		keys, bytes := batchBounds(limits, true /* conditional */)
		maxKeys, maxBytes = min(maxKeys, keys), min(maxBytes, bytes)
	}

	if slices.ContainsFunc(p.Keys, (*undoKey).restoresDeadline) {
		maxKeys = (maxKeys + 1) / 2 // each key may bring a lease of its own
	}

	bar := cli.NewSteps(u.e.Stderr, max(len(p.Keys), 1))
	defer bar.Done()
	for rest := p.Keys; len(rest) > 0; {
		n := batchLen(rest[:min(len(rest), maxKeys)], maxBytes)
		version, err := u.revertBatch(ctx, file, rest[:n])
		if err != nil {
			return err
		}

		rest = rest[n:]
		err = errors.Join(recordHandled(file, len(p.Keys)-len(rest)), markNewerUpTo(newCommits, version, rest))
		if err != nil {
			return err
		}
		bar.Show(int64(len(p.Keys)-len(rest)), int64(len(p.Keys)))
	}
	return u.compareNewer(ctx, p.Keys)
}

// checkFinished fails if a plan whose file is gone still needs a write. It needs none if a
// concurrent run of the same undo has removed the file.
func (u *undo) checkFinished(ctx context.Context, p *undoPlan) error {
	if err := u.refresh(ctx, p); err != nil {
		return err
	}
	if slices.ContainsFunc(p.Keys, (*undoKey).needsWrite) {
		return errors.New("the plan's file was removed")
	}
	return nil
}

// refresh updates the actions of a plan for the writes since p.Version.
func (u *undo) refresh(ctx context.Context, p *undoPlan) error {
	h := u.openHistory(ctx, p.Version)
	defer h.close()
	if err := u.catchUp(ctx, p, h); err != nil {
		return err
	}
	if err := u.markExpired(ctx, p.Keys); err != nil {
		return err
	}
	return u.compareNewer(ctx, p.Keys)
}

// markExpired keeps the keys whose deadline has passed from being restored. The cluster's clock
// decides, since this machine's may be wrong.
func (u *undo) markExpired(ctx context.Context, keys []*undoKey) error {
	if !slices.ContainsFunc(keys, (*undoKey).restoresDeadline) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	now, err := u.db.Now(ctx)
	if err != nil {
		return err
	}

	for _, k := range keys {
		if k.restoresDeadline() && k.Expiry <= skiff.ExpiresAt(now) {
			k.Action = undoExpired
		}
	}
	return nil
}

// batchLen returns how many of the first keys fit into maxBytes, and at least 1.
func batchLen(keys []*undoKey, maxBytes int) int {
	for i, k := range keys {
		if maxBytes -= len(k.Key) + int(k.Size); maxBytes < 0 {
			return max(i, 1)
		}
	}
	return len(keys)
}

// revertBatch reverts those of the keys that are as the mistake left them. It returns the version of
// its write, or 0 if none was needed.
func (u *undo) revertBatch(ctx context.Context, values *os.File, keys []*undoKey) (uint64, error) {
	if err := u.markExpired(ctx, keys); err != nil {
		return 0, err
	}

	for slices.ContainsFunc(keys, (*undoKey).needsWrite) {
		version, err := u.writeBatch(ctx, values, keys)
		if !errors.Is(err, skiff.ErrConflict) {
			return version, err
		}

		err = u.readKeys(ctx, keys, (*undoKey).needsWrite, func(k *undoKey, _ []byte, version uint64) {
			if version != k.Version {
				k.markNewer()
			}
		})
		if err != nil {
			return 0, err
		}
	}
	return 0, nil
}

func (u *undo) writeBatch(ctx context.Context, values *os.File, keys []*undoKey) (uint64, error) {
	batch := new(leveldb.Batch)
	var conditions []skiff.Condition
	for _, k := range keys {
		switch k.Action {
		case undoDelete:
			batch.Delete([]byte(k.Key))
		case undoRestore:
			value := make([]byte, k.Size)
			if _, err := values.ReadAt(value, k.Offset); err != nil {
				return 0, err
			}
			if digestOf(value, true) != k.Digest {
				return 0, errors.New("the plan's file has changed; run only one undo at a time")
			}
			batch.Put([]byte(k.Key), value)
			if k.Expiry != skiff.ExpiryNone {
				conditions = append(conditions, skiff.SetExpiry([]byte(k.Key), k.Expiry))
			}
		default:
			continue
		}
		conditions = append(conditions, skiff.IfVersion([]byte(k.Key), k.Version))
	}

	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	return u.db.WithoutTTL().InBackground().WriteIf(ctx, batch, conditions...)
}

// markNewer records that a key was written after the mistake, possibly by an interrupted undo.
func (k *undoKey) markNewer() {
	if k.needsWrite() || k.Action == undoDone {
		k.Action, k.compared = undoNewer, false
	}
}

// catchUp marks the keys that were written since p.Version, where newCommits begins.
func (u *undo) catchUp(ctx context.Context, p *undoPlan, newCommits *history) (err error) {
	if p.Version, err = u.latest(ctx); err != nil {
		return err
	}
	return markNewerUpTo(newCommits, p.Version, p.Keys)
}

// markNewerUpTo reads a history up to a version, and marks those of the sorted keys that it changes.
// If the history is gone, the conditions of the writes remain.
func markNewerUpTo(h *history, version uint64, keys []*undoKey) error {
	err := h.readTo(version, func(commit skiff.Commit) error {
		for _, c := range commit.Changes {
			i, found := slices.BinarySearchFunc(keys, string(c.Key), func(k *undoKey, key string) int {
				return strings.Compare(k.Key, key)
			})
			if found {
				keys[i].markNewer()
			}
		}
		return nil
	})

	if errors.Is(err, skiff.ErrCompacted) {
		return nil
	}
	return err
}

// compareNewer marks the newer keys as done that have their earlier values.
func (u *undo) compareNewer(ctx context.Context, keys []*undoKey) error {
	isUnknown := func(k *undoKey) bool { return k.Action == undoNewer && !k.compared }
	return u.readKeys(ctx, keys, isUnknown, func(k *undoKey, value []byte, version uint64) {
		k.compared = true
		if digestOf(value, version != 0) == k.Digest {
			k.Action = undoDone
		}
	})
}

// readKeys calls fn, concurrently, with the current value and version of each wanted key. GetMany
// would hold all values at once, and their size is unknown.
func (u *undo) readKeys(
	ctx context.Context, keys []*undoKey, wanted func(*undoKey) bool, fn func(*undoKey, []byte, uint64),
) error {
	reads, failed := errgroup.WithContext(context.Background()) // each read reports the end of ctx
	reads.SetLimit(64)

	for _, k := range keys {
		if !wanted(k) || failed.Err() != nil {
			continue
		}
		reads.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, u.timeout)
			defer cancel()
			value, version, err := u.db.GetVersioned(ctx, []byte(k.Key))
			if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
				return err
			}
			fn(k, value, version)
			return nil
		})
	}

	return reads.Wait()
}
