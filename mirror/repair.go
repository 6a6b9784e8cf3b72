package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// DifferenceError means that a mirror would lose more than it may, or change data that no mirror has written.
// It has changed nothing. Run the mirror with [Merge] or [Replace].
type DifferenceError struct {
	Into     []byte
	Foreign  bool     // no mirror has written what would be lost
	Keys     int64    // in the target
	Deletes  int64    // keys that the source does not have
	Changes  int64    // keys that have other values in the source; counted if Foreign, or if that is another one than before
	Examples [][]byte // the first ones of these
}

func (e *DifferenceError) Error() string {
	what := fmt.Sprintf("the source lacks %d, and has other values for %d,", e.Deletes, e.Changes)
	if e.Foreign {
		what = "no mirror has written all of this range; " + what
	}
	examples := make([]string, len(e.Examples))
	for i, k := range e.Examples {
		examples[i] = fmt.Sprintf("%.100q", k)
	}
	return fmt.Sprintf("%s of the %d keys in the target that begin with %q, such as %s; choose to merge (keep keys that the source lacks) or to replace (delete them)",
		what, e.Keys, e.Into, strings.Join(examples, ", "))
}

const maxExamples = 5

// repair makes the copy equal to the source. If the node is lost that serves the source, it compares again, and what
// was copied is equal already.
//
// It compares hashes, while [skiff.WithResync] would send all keys again after each gap, with no count of what would be lost
// before the first of them is applied.
func (m *replicator) repair(ctx context.Context) error {
	for {
		err := m.compareAndCopy(ctx)
		if !lostNode(err) {
			return err
		}
	}
}

// lostNode reports whether a view was lost with its node, or with a damaged replica, so that a view
// on another node can replace it. With ErrRejected, the client has too many views open instead.
func lostNode(err error) bool {
	return errors.Is(err, skiff.ErrViewLost) && !errors.Is(err, skiff.ErrRejected)
}

func (m *replicator) compareAndCopy(ctx context.Context) error {
	if err := m.reload(ctx); err != nil {
		return err
	}
	begun := time.Now()
	s, err := m.source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return err
	}
	defer s.Release()
	cursor, err := s.Cursor(ctx)
	if err != nil {
		return err
	}
	cluster, version, err := splitCursor(cursor)
	if err != nil {
		return err
	}
	if cursor, err = m.withHash(ctx, cursor); err != nil {
		return err
	}
	if err := m.claim(ctx, snapshot{s}, cluster); err != nil {
		return err
	}
	later := m.bufferChanges(ctx, cursor) // the log may be gone after the copy
	defer func() {
		if m.buffered != later {
			later.close()
		}
	}()
	kept, err := m.copy(ctx, snapshot{s})
	if err != nil {
		return err
	}
	next := m.record
	next.Cursor, next.Version, next.Copying = cursor, version, false
	next.Current, next.Time = begun, begun
	next.Merged = kept || m.record.Merged && m.options.OnDifference != Replace
	if err := m.save(ctx, nil, next, false); err != nil {
		return err
	}
	m.buffered = later
	m.reportRecord(0, 0)
	return nil
}

// reload loads the record again, since the last save may have been applied although it was interrupted.
func (m *replicator) reload(ctx context.Context) error {
	if !m.owned {
		return nil
	}
	r, err := m.target.load(ctx, m.initial.Into)
	if err == nil && (r.Run != m.record.Run || r.Promoted) {
		err = ErrTakenOver
	}
	if err == nil {
		m.record = r
	}
	return err
}

// claim checks what a repair would lose, and makes this process the only one that writes to the range. Before
// that others could write, so it checks again afterwards.
func (m *replicator) claim(ctx context.Context, from view, cluster string) error {
	never := m.record.stored == nil || m.record.Promoted
	other := !never && (m.record.Source != cluster || !m.record.sameSelection(&m.initial))
	for {
		if err := m.check(ctx, from, never, other); err != nil {
			if never && m.owned {
				err = errors.Join(err, m.target.remove(ctx, &m.record))
			}
			return err
		}
		next := m.initial
		next.Source, next.Version, next.Merged, next.Time = cluster, m.record.Version, m.record.Merged, time.Now()
		next.Origins = append([]origin{{cluster, next.Prefix}}, next.Origins[1:]...)
		owned := m.owned
		if !owned || !m.record.Copying || m.record.Source != cluster || !m.record.sameSelection(&next) {
			if err := m.save(ctx, nil, next, false); err != nil {
				return err
			}
			m.reportRecord(0, 0)
		}
		if owned {
			return nil
		}
		if err := m.checkOthers(ctx); err != nil {
			return err
		}
	}
}

// checkOthers withdraws if another mirror has begun to write to the same keys at the same time.
func (m *replicator) checkOthers(ctx context.Context) error {
	into, err := m.target.loadAll(ctx)
	if err != nil {
		return err
	}
	if err := checkInto(&m.record, into); err != nil {
		return errors.Join(err, m.target.remove(ctx, &m.record))
	}
	return nil
}

// check returns a DifferenceError if a repair would lose too much. never says that no mirror has written the
// range, other that it is a copy of another source, or of other keys.
func (m *replicator) check(ctx context.Context, from view, never, other bool) error {
	to, err := m.target.view(ctx)
	if err != nil {
		return err
	}
	defer to.Release()
	if m.options.OnDifference != Stop || m.isEmpty(to) {
		return nil
	}
	d := DifferenceError{Into: m.initial.Into, Foreign: never || m.record.Merged}
	c := comparison{mapping: &m.mapping, from: from, to: to, lossesOnly: true}
	err = c.each(ctx, func(op operation) error {
		switch {
		case op.deletes:
			d.Deletes++
		case never || other:
			d.Changes++
		default:
			return nil
		}
		if len(d.Examples) < maxExamples {
			d.Examples = append(d.Examples, op.key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	d.Keys = c.keys
	if d.Foreign && d.Deletes+d.Changes > 0 || float64(d.Deletes+d.Changes) > m.options.MaxDeleted*float64(d.Keys) {
		return &d
	}
	return nil
}

// keepOpen reads from views now and then until the returned function is called, for an hour at most: nodes close
// those that are idle, as while a target is slow.
func keepOpen(ctx context.Context, views ...view) (stop func()) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	var reading sync.WaitGroup
	reading.Go(func() {
		for range syncutil.Every(ctx, 10*time.Second) {
			for _, v := range views {
				_, _ = v.Get(nil) // the next read returns the error
			}
		}
	})
	return func() { cancel(); reading.Wait() }
}

func (m *replicator) isEmpty(to view) bool {
	it := to.Iterator(*util.BytesPrefix(m.initial.Into))
	defer it.Release()
	return !it.First() && it.Error() == nil
}

const (
	// batchSize is about the size of a batch in bytes.
	batchSize = 1 << 20
	// writers is the number of batches that are written at the same time.
	writers = 4
)

// copy writes what the target lacks. It returns whether it has kept keys that the source lacks.
func (m *replicator) copy(ctx context.Context, from view) (kept bool, err error) {
	to, err := m.target.view(ctx)
	if err != nil {
		return false, err
	}
	defer to.Release()
	expected, owner := m.estimateSize(ctx), m.record
	m.report(func(s *Status) { s.Expected = expected })
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(writers)
	batch, size := new(leveldb.Batch), 0
	send := func() error {
		defer keepOpen(ctx, from, to)()
		if err := m.throttle(ctx, size); err != nil {
			return err
		}
		full := batch
		group.Go(func() error {
			return m.retryWhileFull(ctx, func() error { return m.target.write(ctx, full, &owner) })
		})
		m.reportRecord(full.Len(), size)
		batch, size = new(leveldb.Batch), 0
		return nil
	}
	most := min(batchSize, m.limits.MaxBatchSize/2)
	c := comparison{mapping: &m.mapping, from: from, to: to, empty: m.isEmpty(to)}
	err = c.each(ctx, func(op operation) error {
		if op.deletes && m.options.OnDifference == Merge {
			kept = true
			return nil
		}
		if size > 0 && size+op.size() > most {
			if err := send(); err != nil {
				return err
			}
		}
		op.add(batch)
		size += op.size()
		return nil
	})
	if err == nil && batch.Len() > 0 {
		err = send()
	}
	if failed := group.Wait(); failed != nil {
		return kept, failed // which has ended ctx
	}
	return kept, err
}

// estimateSize estimates the bytes to copy.
func (m *replicator) estimateSize(ctx context.Context) int64 {
	sizes, err := m.source.WithContext(ctx).SizeOf([]util.Range{*util.BytesPrefix(m.mapping.prefix)})
	if err != nil {
		return 0 // only a figure
	}
	return sizes.Sum()
}
