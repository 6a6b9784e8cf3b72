package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// DifferenceError means that a mirror would destroy more keys than [Options.MaxDeleted] allows, or
// would change data that no mirror has written, or that the source may have lost. The mirror has
// changed no data. To proceed, run it with [Merge] or [Replace].
type DifferenceError struct {
	Into     []byte
	Foreign  bool     // the affected data was not written by a mirror
	Diverged bool     // the source is another cluster than before, or was rolled back
	Keys     int64    // number of keys in the target's range
	Deletes  int64    // target keys that the source does not have
	Changes  int64    // keys whose values or TTLs differ; counted for a new range or source
	Examples [][]byte // the first few affected keys
}

func (e *DifferenceError) Error() string {
	what := fmt.Sprintf("the mirror would delete %d and overwrite %d", e.Deletes, e.Changes)
	if e.Foreign {
		what = "the target range contains data that no mirror has written; " + what
	}
	if e.Diverged {
		what = "the source is another cluster or was rolled back, so the copy may have writes that the source lacks; " +
			what
	}

	examples := make([]string, len(e.Examples))
	for i, k := range e.Examples {
		examples[i] = fmt.Sprintf("%.100q", k)
	}

	return fmt.Sprintf("%s of the %d keys in the target that begin with %q, such as %s; "+
		"choose to merge (keep keys that the source lacks) or to replace (delete them)",
		what, e.Keys, e.Into, strings.Join(examples, ", "))
}

const maxExamples = 5

// repair makes the copy equal to the source. If the node that serves a snapshot is lost, repair
// compares again, which skips the data that was already copied. It also does so if the target is
// full: an open snapshot of the target would keep compactions from freeing space.
//
// repair compares hashes instead of using [skiff.WithResync]. A resync would send all keys again
// after each gap, and could not count the losses before it applies the first key.
func (m *replicator) repair(ctx context.Context) error {
	for {
		err := m.retryWhileFull(ctx, func() error { return m.compareAndCopy(ctx) })
		if !reopen.MayHelp(err) {
			return err
		}
	}
}

// compareAndCopy is one attempt of repair. It claims the target range, copies the differences from
// a snapshot of the source, and stores the snapshot's cursor in the record. It leaves the commits
// after that cursor in m.buffered, for follow.
func (m *replicator) compareAndCopy(ctx context.Context) error {
	if err := m.reloadRecord(ctx); err != nil {
		return err
	}
	if err := m.awaitExpiries(ctx); err != nil {
		return err
	}

	snapshotTime := time.Now()
	sourceSnapshot, err := m.source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return err
	}
	defer sourceSnapshot.Release()

	cursor, err := sourceSnapshot.Cursor(ctx)
	if err != nil {
		return err
	}
	sourceID, version, err := splitCursor(cursor)
	if err != nil {
		return err
	}
	if cursor, err = m.addHistoryHash(ctx, cursor); err != nil {
		return err
	}

	versionTime, err := m.timeOf(ctx, version)
	if err != nil {
		return err
	}

	if err := m.recordDivergence(ctx, sourceID, version); err != nil {
		return err
	}
	if err := m.claimRange(ctx, snapshot{sourceSnapshot}, sourceID); err != nil {
		return err
	}

	laterCommits := m.bufferChanges(ctx, cursor) // the log may be compacted during the copy
	defer func() {
		if m.buffered != laterCommits { // the attempt has failed
			laterCommits.close()
		}
	}()
	result, err := m.copyDifferences(ctx, snapshot{sourceSnapshot})
	if err != nil {
		return err
	}

	next := m.record
	next.Cursor = cursor
	next.Version = version
	next.Witness, next.WitnessTime = version, versionTime
	next.Copying = false
	next.Unfinished = Stop
	next.Current, next.Time = snapshotTime, snapshotTime
	next.Merged = result.keptExtraKeys // without Merge, the range now equals the source
	next.Expiries = result.expiries
	if err := m.save(ctx, nil, next, false /* lowPriority */); err != nil {
		return err
	}

	m.buffered = laterCommits
	m.hasCompared = true
	m.reportRecord()
	return nil
}

// reloadRecord reads the mirror's record (its position and state) from the target again, because an
// interrupted save may still have been applied. It returns ErrTakenOver if another run has taken
// over the range, or if the copy was promoted.
func (m *replicator) reloadRecord(ctx context.Context) error {
	if !m.ownsRange {
		return nil
	}

	r, err := m.target.load(ctx, m.initialRecord.Into)
	if err == nil && (r.Run != m.record.Run || r.Promoted) {
		err = ErrTakenOver
	}
	if err == nil {
		m.record = r
	}
	return err
}

// recordDivergence sets record.Diverged if the source no longer has the history of the copy. version
// is the source's current version.
func (m *replicator) recordDivergence(ctx context.Context, sourceID string, version uint64) error {
	if !m.ownsRange || m.record.Diverged || m.record.Source != sourceID {
		m.refusedCursor = false
		return nil // checkLosses needs no further evidence
	}

	if diverged, err := m.hasDiverged(ctx, version); !diverged {
		return err
	}

	next := m.record
	next.Diverged = true
	err := m.save(ctx, nil, next, false /* lowPriority */)
	m.refusedCursor = err != nil
	return err
}

// hasDiverged reports whether the source, which is at version, was rolled back.
func (m *replicator) hasDiverged(ctx context.Context, version uint64) (bool, error) {
	// An interrupted comparison has left no cursor, but only a version.
	if m.refusedCursor || m.record.Cursor == "" && m.record.Version > version {
		return true, nil
	}

	if m.record.Cursor != "" { // with Options.Compare, no watch has tried the cursor
		_, err := m.addHistoryHash(ctx, m.record.Cursor)
		if errors.Is(err, skiff.ErrCursor) {
			return true, nil
		}
		if err != nil && !errors.Is(err, skiff.ErrCompacted) {
			return false, err
		}
	}

	// A cursor's hash cannot be verified after a compaction, but the times of the versions survive it.
	if m.record.WitnessTime.IsZero() {
		return false, nil
	}
	written, err := m.timeOf(ctx, m.record.Witness)
	return written.Sub(m.record.WitnessTime) > time.Second, err // concurrent writes are stamped out of order
}

// timeOf returns the time of a version of the source, or zero if it is unknown. As the version ages,
// the result can only become earlier.
func (m *replicator) timeOf(ctx context.Context, version uint64) (time.Time, error) {
	written, err := m.source.TimeOf(ctx, version)
	if errors.Is(err, skiff.ErrNotFound) {
		return time.Time{}, nil
	}
	return written, err
}

// claimRange checks what a repair would destroy, makes this run the exclusive writer of the range,
// and marks the record as copying.
func (m *replicator) claimRange(ctx context.Context, source view, sourceID string) error {
	hasRecord := m.record.stored != nil // the target has metadata of a mirror into this range
	content := outdatedCopy
	switch {
	case !hasRecord || m.record.Promoted:
		content = notACopy
	case m.record.Source != sourceID || m.record.Diverged:
		content = divergedCopy
	case !m.record.sameSelection(&m.initialRecord):
		content = otherSelection
	}

	unconfirmed := ""
	if content != outdatedCopy || !m.resumesChoice() {
		unconfirmed = m.dropRepeatedConsent(sourceID)
	}
	if m.hasCompared { // the consent is older than the writes at stake
		m.options.OnDifference = Stop
	}

	if !m.ownsRange {
		if err := m.checkLosses(ctx, source, content); err != nil {
			return explainRepeatedConsent(unconfirmed, err)
		}
		if err := m.markCopying(ctx, sourceID); err != nil { // this claims the range
			return err
		}
		if err := m.checkConcurrentClaims(ctx); err != nil {
			return err
		}

		// The claim has compared only this mirror's record, and not those of overlapping copies.
		if err := m.dropExpiredConsent(ctx); err != nil {
			return errors.Join(err, m.undoClaim(ctx))
		}
	}

	// Other clients can write until the claim succeeds, so only a check after it is final.
	if err := m.checkLosses(ctx, source, content); err != nil {
		if content == notACopy { // undo the claim, so that the range is writable again
			err = errors.Join(err, m.undoClaim(ctx))
		}
		return explainRepeatedConsent(unconfirmed, err)
	}
	return m.markCopying(ctx, sourceID)
}

// markCopying stores a record that says that this run copies from the source, unless the target has
// that record already.
func (m *replicator) markCopying(ctx context.Context, sourceID string) error {
	next := m.initialRecord
	next.Source = sourceID
	if m.record.Source == sourceID && !m.record.Diverged { // a version of another history would look like a rollback
		next.Version = m.record.Version
		next.Witness, next.WitnessTime = m.record.Witness, m.record.WitnessTime
	}
	next.Merged = m.record.Merged || m.options.OnDifference == Merge // an interrupted Merge keeps its keys too
	next.Choices = m.usedChoices()
	next.Unfinished = m.options.OnDifference
	next.Time = time.Now()
	// The first origin is the source itself, whose ID may have changed since the start.
	next.Origins = append([]origin{{Cluster: sourceID, Prefix: next.Prefix}}, next.Origins[1:]...)

	sameChoices := m.record.Merged == next.Merged && m.record.Unfinished == next.Unfinished &&
		slices.Equal(m.record.Choices, next.Choices)
	if m.ownsRange && m.record.Copying && !m.record.Diverged && m.record.Source == sourceID &&
		sameChoices && m.record.sameSelection(&next) {
		return nil
	}

	if err := m.save(ctx, nil, next, false /* lowPriority */); err != nil {
		return err
	}
	m.reportRecord()
	return nil
}

// undoClaim removes the mirror's record from the target. A retry then starts like a first attempt.
func (m *replicator) undoClaim(ctx context.Context) error {
	err := m.target.remove(ctx, &m.record)
	if err == nil {
		m.record, m.ownsRange = record{}, false
	}
	return err
}

// checkConcurrentClaims removes this run's record and returns an error if another mirror has
// concurrently claimed an overlapping range.
func (m *replicator) checkConcurrentClaims(ctx context.Context) error {
	targetRecords, err := m.target.loadAll(ctx)
	if err != nil {
		return err
	}
	if err := checkTargetOverlap(&m.record, targetRecords); err != nil {
		return errors.Join(err, m.undoClaim(ctx))
	}
	return nil
}

// rangeContent says what the target's range holds before a repair.
type rangeContent int

const (
	outdatedCopy   rangeContent = iota // an earlier state of the source
	otherSelection                     // the same, but of another Prefix or Exclude
	divergedCopy                       // a copy of another cluster, or of writes that the source has lost
	notACopy                           // the range is new, or was promoted
)

// checkLosses returns a DifferenceError if a repair would destroy too much.
func (m *replicator) checkLosses(ctx context.Context, source view, content rangeContent) error {
	target, err := m.target.view(ctx)
	if err != nil {
		return err
	}
	defer target.Release()

	if m.options.OnDifference != Stop || m.targetIsEmpty(target) {
		return nil
	}

	// record.Merged means that the range still has keys of its own, which an earlier Merge kept.
	diff := DifferenceError{
		Into:     m.initialRecord.Into,
		Foreign:  content == notACopy || m.record.Merged,
		Diverged: content == divergedCopy,
	}
	c := comparison{mapping: &m.mapping, source: source, target: target, lossesOnly: true}
	if content == divergedCopy { // a lost write may have changed only a TTL
		c.expiries = m.record.Expiries.rule()
	}

	err = c.eachDifference(ctx, func(op operation) error {
		switch {
		case op.deletes:
			diff.Deletes++
		case content != outdatedCopy:
			diff.Changes++
		default: // updating an outdated copy of the same source loses nothing
			return nil
		}
		if len(diff.Examples) < maxExamples {
			diff.Examples = append(diff.Examples, op.key)
		}
		return nil
	})
	if err != nil {
		return err
	}

	diff.Keys = c.targetKeys
	lostKeys := diff.Deletes + diff.Changes
	losesOnlyCopy := (diff.Foreign || diff.Diverged) && lostKeys > 0
	losesTooMany := float64(lostKeys) > m.options.MaxDeleted*float64(diff.Keys)
	if losesOnlyCopy || losesTooMany {
		return m.explainMovedKeys(&diff)
	}
	return nil
}

// explainMovedKeys adds to diff where the keys would go, if Prefix has changed and Into has not. A
// stored mirror keeps its Into, even if that was only the default.
func (m *replicator) explainMovedKeys(diff *DifferenceError) error {
	oldPrefix, prefix, into := m.record.Prefix, m.initialRecord.Prefix, m.initialRecord.Into
	if m.record.stored == nil || bytes.Equal(oldPrefix, prefix) || bytes.Equal(prefix, into) {
		return diff
	}

	// The longer prefix is in both selections if they overlap, so it shows how a copied key moves.
	example := prefix
	if bytes.HasPrefix(oldPrefix, prefix) {
		example = oldPrefix
	}
	return fmt.Errorf("%w. The prefix has changed from %q to %q, so either choice copies the source's keys under %q to %q; "+
		"to copy them to another prefix, set Into (--into)",
		diff, oldPrefix, prefix, example, slices.Concat(into, example[len(prefix):]))
}

// keepOpen reads from the views periodically until stop is called, for at most an hour. Nodes close
// idle views, and the views are idle while the mirror waits for a slow target.
func keepOpen(ctx context.Context, views ...view) (stop func()) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	var reading sync.WaitGroup
	reading.Go(func() {
		for range syncutil.Every(ctx, 10*time.Second) {
			for _, v := range views {
				_, _ = v.Get(nil) // the next real read returns any error
			}
		}
	})
	return func() { cancel(); reading.Wait() }
}

func (m *replicator) targetIsEmpty(target view) bool {
	it := target.Iterator(*util.BytesPrefix(m.initialRecord.Into))
	defer it.Release()
	return !it.First() && it.Error() == nil
}

const (
	// batchSize is the approximate size of a batch, in bytes.
	batchSize = 1 << 20
	// maxConcurrentWrites is the number of batches that are written concurrently.
	maxConcurrentWrites = 4
)

// copyResult describes the target's range after copyDifferences.
type copyResult struct {
	keptExtraKeys bool // Merge has kept keys that the source does not have
	expiries      expiryState
}

// copyDifferences writes the differences to the target, in concurrent batches.
func (m *replicator) copyDifferences(ctx context.Context, source view) (result copyResult, err error) {
	target, err := m.target.view(ctx)
	if err != nil {
		return result, err
	}
	defer target.Release()

	expected := m.estimateSize(ctx)
	claim := m.record // each write is conditional on this record's run owning the range
	m.updateStatus(func(s *Status) { s.Expected = expected })

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentWrites)

	data, size := batch(nil), 0
	flush := func() error {
		stopKeepAlive := keepOpen(ctx, source, target) // throttle and group.Go may block for long
		defer stopKeepAlive()
		if err := m.throttle(ctx, size); err != nil {
			return err
		}

		toWrite, bytes := data, size
		group.Go(func() error {
			if err := m.target.write(ctx, toWrite, &claim); err != nil {
				return err
			}
			m.writeRefusal.Store(nil) // the target has space
			m.reportCopied(len(toWrite), bytes)
			return nil
		})
		data, size = nil, 0
		return nil
	}

	maxSize := min(batchSize, m.limits.MaxBatchSize/2)
	c := comparison{
		mapping:     &m.mapping,
		source:      source,
		target:      target,
		targetEmpty: m.targetIsEmpty(target),
		expiries:    allExpiries,
	}

	err = c.eachDifference(ctx, func(op operation) error {
		if op.deletes && m.options.OnDifference == Merge {
			result.keptExtraKeys = true
			return nil
		}

		if size > 0 && size+op.size() > maxSize {
			if err := flush(); err != nil {
				return err
			}
		}
		data = append(data, op)
		size += op.size()
		return nil
	})

	if err == nil && len(data) > 0 {
		err = flush()
	}
	if failed := group.Wait(); failed != nil {
		return result, failed // the root cause, which canceled ctx
	}

	result.expiries = expiriesNone
	if c.sawExpiries || result.keptExtraKeys {
		result.expiries = expiriesSome
	}
	return result, err
}

// estimateSize estimates the number of bytes to copy.
func (m *replicator) estimateSize(ctx context.Context) int64 {
	sizes, err := m.source.WithContext(ctx).SizeOf([]util.Range{*util.BytesPrefix(m.mapping.prefix)})
	if err != nil {
		return 0 // only used to show progress
	}
	return sizes.Sum()
}
