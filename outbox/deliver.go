package outbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
)

const (
	// A batch has at most this many events, and about so many bytes.
	batchEvents = 4096
	batchBytes  = 1 << 20

	// requestTimeout is how long the cluster may take for a batch until the outbox tries again.
	requestTimeout = time.Minute
	// slowAfter is the time after which the status says that the cluster does not answer.
	slowAfter = 10 * time.Second
	// reportEvery is how often an outbox without events writes that it has none.
	reportEvery = time.Minute
)

// retry is how long the delivery pauses after an error: from half a second to 16 s.
var retry = session.RetryPolicy{Wait: time.Second}

// deliver delivers events until ctx ends.
func (b *Outbox) deliver(ctx context.Context) {
	b.setAttemptStart(time.Now())
	for try := 0; ; try++ {
		err := b.deliverTo(ctx, func() { try = 0 })
		if ctx.Err() != nil {
			return
		}
		b.report(err)
		if retry.Pause(ctx, try, nil) != nil {
			return
		}
	}
}

// report stores why the delivery does not go on, or nil, and logs each change.
func (b *Outbox) report(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.lastErr
	b.lastErr, b.attemptStart = err, time.Now()
	close(b.changed)
	b.changed = make(chan struct{})
	switch {
	case err != nil && (before == nil || before.Error() != err.Error()):
		b.options.Logger.Warn("events wait for their delivery", "outbox", b.spool.dir, "err", err)
	case err == nil && before != nil:
		b.options.Logger.Info("events are delivered again", "outbox", b.spool.dir)
	}
}

// deliverTo connects, and delivers events until there is an error. It calls works when some have arrived.
func (b *Outbox) deliverTo(ctx context.Context, works func()) (err error) {
	db, err := b.connect(ctx)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { _ = db.Close() }() // the first error says why
	if err := checkLeader(ctx, db); err != nil {
		return err
	}
	d := &delivery{Outbox: b, db: db}
	// Without the right to do that, the delivery fails too, with an error that is the same each time.
	if err := removeOld(ctx, db, b.options.Prefix); err != nil && !errors.Is(err, skiff.ErrDenied) {
		return err
	}
	if _, err := d.correctTime(ctx); err != nil {
		return err
	}
	if err := d.removeReplaced(ctx); err != nil && !errors.Is(err, skiff.ErrDenied) {
		return err
	}
	for {
		if err := d.step(ctx); err != nil {
			return err
		}
		works()
		b.report(nil)
	}
}

// checkLeader returns an error if the cluster has no leader, so that the status can name that cause.
// The requests of a delivery would wait for one in silence. It leaves other errors to them.
func checkLeader(ctx context.Context, db *skiff.DB) error {
	ctx, cancel := context.WithTimeout(ctx, slowAfter/2)
	defer cancel()
	s, err := db.WithContext(ctx).GetSnapshot()
	if err == nil {
		s.Release()
	} else if errors.Is(err, skiff.ErrNoLeader) {
		return err
	}
	return nil
}

// delivery delivers events by one connection.
type delivery struct {
	*Outbox
	db       *skiff.DB
	part     part
	position *position // of part; nil if not known
	reported time.Time // when a position was last written by this connection

	delivered  []spooledEvent // that are still in the spool
	prefetched *batch         // read while the one before it was written; nil if none was
}

// batch has events of one part, or why they cannot be read.
type batch struct {
	events []spooledEvent
	of     part
	err    error
}

// next returns the next batch. It is empty if there are no events.
func (d *delivery) next() batch {
	if b := d.prefetched; b != nil {
		d.prefetched = nil
		return *b
	}
	if err := d.drop(); err != nil {
		return batch{err: err}
	}
	return d.read(d.spool.delivered(), d.batchLimit)
}

func (d *delivery) read(after uint64, most int) (b batch) {
	b.events, b.of, b.err = d.spool.read(after, most, batchBytes)
	return b
}

// drop removes delivered events from the spool.
func (d *delivery) drop() error {
	err := d.spool.drop(d.delivered)
	if err == nil {
		d.delivered = nil
	}
	return err
}

// step delivers a batch, or waits until there are events.
func (d *delivery) step(ctx context.Context) error {
	if first, complete := d.spool.firstPart(); complete {
		return d.finish(ctx, first)
	}
	watermark := d.spool.watermark()
	next := d.next()
	events, err := next.events, next.err
	if err == nil && (d.position == nil || d.part != next.of) {
		err = d.loadPosition(ctx, next.of)
	}
	if err != nil {
		return err
	}
	if len(events) == 0 {
		return d.idle(ctx, watermark)
	}
	if d.cloned(events) {
		return d.forkPart()
	}
	fresh := events
	for len(fresh) > 0 && fresh[0].number <= d.position.Last {
		fresh = fresh[1:]
	}
	if len(fresh) == 0 {
		d.delivered = events
		return d.drop()
	}
	// The disk works while the cluster does.
	var ahead batch
	var reading sync.WaitGroup
	most := d.batchLimit
	reading.Go(func() {
		if ahead.err = d.drop(); ahead.err == nil {
			ahead = d.read(events[len(events)-1].number, most)
		}
	})
	delivered, err := d.write(ctx, fresh, watermark)
	reading.Wait()
	if !delivered {
		return err
	}
	d.delivered = events
	if ahead.err != nil {
		return ahead.err
	}
	if len(ahead.events) > 0 && ahead.of == d.part {
		d.prefetched = &ahead
		return nil
	}
	return d.drop() // Flush may wait for it, or step has to finish the part first
}

// loadPosition reads the position of a part.
func (d *delivery) loadPosition(ctx context.Context, of part) error {
	p, err := readPosition(ctx, d.db, of.positionKey())
	if err == nil {
		d.part, d.position = of, &p
	}
	return err
}

// write writes events and their position. It returns false if the position has to be read again, or the batch has to be smaller.
func (d *delivery) write(ctx context.Context, events []spooledEvent, watermark time.Time) (delivered bool, err error) {
	var b leveldb.Batch
	for _, e := range events {
		b.Put(e.key, e.event)
	}
	last := events[len(events)-1]
	next := position{Last: last.number, Key: last.key, Until: time.Unix(0, last.time), Reported: time.Now(), version: d.position.version}
	if next.Pending = int64(d.spool.lastPut() - last.number); next.Pending == 0 && watermark.After(next.Until) {
		next.Until = watermark
	}
	db := d.db
	if d.catchUp.Includes(time.Unix(0, events[0].time)) {
		db = db.InBackground()
	}
	d.sent[string(last.key)] = true
	d.reported = time.Now()
	err = next.write(ctx, db, d.part.positionKey(), &b)
	switch {
	case err == nil:
		d.position = &next
		clear(d.sent)
		d.sent[string(last.key)] = true
		if time.Since(d.reported) < requestTimeout/8 {
			d.batchLimit = min(2*d.batchLimit, batchEvents)
		}
		return true, nil
	case errors.Is(err, skiff.ErrConflict):
		d.position = nil // another copy of the outbox has delivered events, or an earlier attempt of this one
		return false, nil
	case errors.Is(err, skiff.ErrRejected) && len(events) > 1:
		d.batchLimit = (len(events) + 1) / 2
		return false, nil
	case errors.Is(err, context.DeadlineExceeded):
		d.batchLimit = (len(events) + 1) / 2
	}
	return false, fmt.Errorf("deliver %q: %w", events[0].key, err)
}

// idle reports that everything is delivered if that is due, and waits for events.
func (d *delivery) idle(ctx context.Context, now time.Time) error {
	p := d.position
	if time.Since(d.reported) >= reportEvery || p.version == 0 {
		if corrected, err := d.correctTime(ctx); corrected || err != nil {
			return err
		}
		d.reported = time.Now()
		if p.version == 0 {
			if err := d.spool.setIdle(d.part); err != nil {
				return err
			}
		}
		next := *p
		next.Until, next.Reported, next.Pending, next.Done = now, now, 0, false
		err := next.write(ctx, d.db.InBackground(), d.part.positionKey(), nil)
		if d.position = nil; errors.Is(err, skiff.ErrConflict) {
			return nil
		}
		return err
	}
	timer := time.NewTimer(reportEvery - time.Since(d.reported))
	defer timer.Stop()
	d.setAttemptStart(time.Time{})
	defer func() { d.setAttemptStart(time.Now()) }()
	select {
	case <-d.spool.await():
	case <-timer.C:
	case <-ctx.Done():
		return errs.Ended(ctx)
	}
	return nil
}

// removeReplaced ends the position of a part that never had an event. Otherwise the outbox would be listed twice.
func (d *delivery) removeReplaced(ctx context.Context) error {
	key, err := d.spool.replaced()
	if err != nil || key == nil {
		return err
	}
	p, err := readPosition(ctx, d.db, key)
	if err != nil || p.version == 0 || p.Last > 0 {
		return err
	}
	if err = d.closePosition(ctx, key, p); errors.Is(err, skiff.ErrConflict) {
		return nil // a clone of this machine uses it
	}
	return err
}

// finish notes in the cluster that a part is complete, and forgets it here.
func (d *delivery) finish(ctx context.Context, of part) error {
	if err := d.loadPosition(ctx, of); err != nil {
		return err
	}
	if d.position.version > 0 && !d.position.Done {
		err := d.closePosition(ctx, of.positionKey(), *d.position)
		if errors.Is(err, skiff.ErrConflict) {
			return nil // step does it again
		}
		if err != nil {
			return err
		}
	}
	d.position = nil
	return d.spool.forgetPart()
}

// closePosition ends the position of a part, and begins that of the part which is delivered next, in one write. So the outbox is always listed:
// readers would not wait for one whose connection is lost in between.
func (d *delivery) closePosition(ctx context.Context, key []byte, p position) error {
	to, now := d.spool.nextPart(), time.Now()
	next, err := readPosition(ctx, d.db, to.positionKey())
	if err != nil {
		return err
	}
	var own leveldb.Batch
	if p.Last > 0 { // a copy of the directory can have its events
		last := p
		last.Done, last.Reported, last.Pending = true, now, 0
		own.Put(key, last.encode())
	} else {
		own.Delete(key)
	}
	if next.version == 0 {
		begun := position{Until: p.Until, Reported: now, Pending: d.spool.pending()}
		_, ahead, err := d.isAhead(ctx, p.Until)
		if err != nil {
			return err
		}
		if ahead { // see correctTime
			begun.Until = time.Time{}
		}
		own.Put(to.positionKey(), begun.encode())
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err = d.db.Extension(extension).InBackground().WriteIf(ctx, &own, skiff.IfVersion(key, p.version), skiff.IfVersion(to.positionKey(), next.version))
	if err != nil {
		return err
	}
	return d.spool.setIdle(to)
}

// cloned reports whether another machine has delivered other events as those of this part. It is a clone that was made while
// this one ran: both go on with the same part and the same numbers.
func (d *delivery) cloned(events []spooledEvent) bool {
	if d.position.Last > 0 && d.spool.isLastPart(d.part) && !d.sent[string(d.position.Key)] {
		return true // only this process writes into the part
	}
	for _, e := range events {
		if e.number == d.position.Last {
			return !bytes.Equal(e.key, d.position.Key)
		}
	}
	return false
}

// forkPart gives the events of a clone a part of their own. Those that the other machine has, too, come again.
func (d *delivery) forkPart() error {
	d.options.Logger.Warn("this outbox was cloned while it ran; events that both machines have may come again", "outbox", d.spool.dir, "name", d.part.name)
	d.position, d.prefetched = nil, nil
	if err := d.drop(); err != nil {
		return err
	}
	return d.spool.beginPart(d.spool.delivered()+1, d.part.prefix)
}
