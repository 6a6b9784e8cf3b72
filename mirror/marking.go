package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// A copy lacks the expiries of the keys that it got while the mirror or one of its sides ran 0.19.0
// or earlier. The mirror adds them in one pass. A repair would do that too, but it makes the copy
// incomplete meanwhile, and can stop with a DifferenceError. An upgrade must do neither.

// errCanMark interrupts follow for markExpiries. follow has applied a commit by then, so the source
// still has the copy's history.
var errCanMark = errors.New("the copy can get its missing expiries")

// markExpiries gives each key of the copy the expiry that it has in the source, and changes no value.
// That expiry can be newer than the copy, until the mirror has applied the commit that set it.
func (m *replicator) markExpiries(ctx context.Context) error {
	for {
		err := m.retryWhileFull(ctx, func() error { return m.compareAndMark(ctx) })
		if !reopen.MayHelp(err) {
			return err
		}
	}
}

// compareAndMark is one attempt of markExpiries.
func (m *replicator) compareAndMark(ctx context.Context) error {
	if err := m.reloadRecord(ctx); err != nil {
		return err
	}
	target, err := m.target.view(ctx)
	if err != nil {
		return err
	}
	defer target.Release()
	source, err := m.source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return err
	}
	defer source.Release()

	// The source may have been rolled back since errCanMark. follow then reports that.
	if _, err := m.addHistoryHash(ctx, m.record.Cursor); err != nil {
		if errors.Is(err, skiff.ErrCursor) || errors.Is(err, skiff.ErrCompacted) {
			return nil
		}
		return err
	}

	next := m.record
	if next.Expiries, err = m.copyExpiries(ctx, snapshot{source}, target); err != nil {
		return err
	}
	return m.save(ctx, nil, next, false /* lowPriority */)
}

// copyExpiries rewrites the keys that both sides have with different expiries. It returns the state of
// the copy afterwards.
func (m *replicator) copyExpiries(ctx context.Context, source, target view) (expiryState, error) {
	data, size := batch(nil), 0
	flush := func() error {
		defer keepOpen(ctx, source, target)()
		err := m.throttle(ctx, size)
		if err == nil && len(data) > 0 {
			err = m.target.write(ctx, data, &m.record)
		}
		data, size = nil, 0
		return err
	}

	c := comparison{mapping: &m.mapping, source: source, target: target, lossesOnly: true, expiries: allExpiries}
	err := c.eachDifference(ctx, func(op operation) (err error) {
		if !op.changesExpiry {
			return nil
		}
		if op.changesValue { // the copy is behind, and a later commit may keep the key's TTL
			if op.value, err = target.Get(op.key); err != nil {
				return fmt.Errorf("read %q: %w", op.key, err)
			}
		}

		if size+op.size() > min(batchSize, m.limits.MaxBatchSize/2) {
			err = flush()
		}
		data, size = append(data, op), size+op.size()
		return err
	})
	if err == nil {
		err = flush()
	}

	// The comparison cannot rule out expiring keys that only the copy has.
	return expiriesSome, err
}
