package outbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/session"
)

const (
	// Limits of a batch. A single event may exceed batchBytes.
	batchEvents = 4096
	batchBytes  = 1 << 20

	// requestTimeout limits each request to the cluster, such as the write of a batch.
	requestTimeout = time.Minute
	// slowAfter is how long an attempt may take before Status reports the cluster as unresponsive.
	slowAfter = 10 * time.Second
	// reportEvery is the interval at which an idle outbox updates its position.
	reportEvery = time.Minute
)

// retryPolicy is the backoff after a delivery error: from 0.5 s to 16 s.
var retryPolicy = session.RetryPolicy{Wait: time.Second}

// deliver delivers events until ctx is done, and reconnects after each error.
func (b *Outbox) deliver(ctx context.Context) {
	b.setAttemptStart(time.Now())
	for retries := 0; ; retries++ {
		resetBackoff := func() { retries = 0 }
		err := b.connectAndDeliver(ctx, resetBackoff)
		if ctx.Err() != nil {
			return
		}

		b.recordAttempt(err)
		if retryPolicy.Pause(ctx, retries, nil) != nil {
			return
		}
	}
}

// recordAttempt records the result of a delivery attempt, wakes Flush, and logs if the error has
// changed.
func (b *Outbox) recordAttempt(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	before := b.lastErr
	b.lastErr = err
	b.attemptStart = time.Now()
	close(b.changed)
	b.changed = make(chan struct{})

	switch {
	case err != nil && (before == nil || before.Error() != err.Error()):
		b.options.Logger.Warn("event delivery is stalled; retrying", "outbox", b.spool.dir, "err", err)
	case err == nil && before != nil:
		b.options.Logger.Info("event delivery has resumed", "outbox", b.spool.dir)
	}
}

// connectAndDeliver connects, and delivers events until an error occurs. It calls onSuccess after
// each successful step.
func (b *Outbox) connectAndDeliver(ctx context.Context, onSuccess func()) (err error) {
	db, err := b.connect(ctx)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { _ = db.Close() }()                // keep the original error
	db = db.WithConsistency(skiff.LinearizableReads) // a stale position looks like a clone's

	if err := checkLeader(ctx, db); err != nil {
		return err
	}

	// An earlier handle may have given the position a TTL, which must not stop the delivery.
	db = hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Permanent(db)
	d := &delivery{Outbox: b, db: db}
	if err := d.checkCluster(ctx); err != nil {
		return err
	}

	// Clean up first: expired positions (the cluster's records of delivery progress), timestamps
	// from a wrong clock, and the position of an earlier Open that had no events.
	// ErrDenied is ignored here. The delivery then fails too, with an error text that is the same
	// on every attempt.
	if err := removeOldPositions(ctx, db, b.options.Prefix); err != nil && !errors.Is(err, skiff.ErrDenied) {
		return err
	}
	if _, err := d.correctTime(ctx); err != nil {
		return err
	}
	if err := d.closeReplacedPosition(ctx); err != nil && !errors.Is(err, skiff.ErrDenied) {
		return err
	}

	for {
		if err := d.step(ctx); err != nil {
			return err
		}
		onSuccess()
		b.recordAttempt(nil)
	}
}

// checkLeader returns an error if the cluster has no leader, so that Status can report the cause.
// The delivery's requests would just block. checkLeader ignores other errors, which those requests
// report themselves.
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

// delivery is the state of delivering events over one connection. A [part] is a series of
// consecutive events, normally those of one Open. Its [position] records in the cluster how far it
// has been delivered.
type delivery struct {
	*Outbox
	db         *skiff.DB
	part       part      // the part whose events are being delivered
	position   *position // position of part; nil if it must be read
	reportedAt time.Time // when this connection last wrote a position
	toBind     string    // ID of the cluster, if the outbox binds to it with the next delivered event
	delivered  bool      // the cluster has an event of this outbox; a skipped one does not count

	clusterID     string   // set by checkCluster
	recoveredFrom []string // the same; see skiff.Stats
	expiring      *bool    // whether this connection's positions expire; nil until it has written one

	toDrop     []spooledEvent // delivered, but not yet removed from the spool
	receipt    receipt        // for toDrop
	prefetched *batch         // the next batch, read during the previous write; may be nil
}

// batch holds events of one part, or the error from reading them.
type batch struct {
	events []spooledEvent
	part   part
	err    error
}

// nextBatch returns the next batch. It is empty if there are no events.
func (d *delivery) nextBatch() batch {
	if b := d.prefetched; b != nil {
		d.prefetched = nil
		return *b
	}
	if err := d.dropDelivered(); err != nil {
		return batch{err: err}
	}
	return d.readBatch(d.spool.lastDelivered(), d.batchLimit)
}

func (d *delivery) readBatch(after uint64, maxEvents int) (b batch) {
	b.events, b.part, b.err = d.spool.read(after, maxEvents, batchBytes)
	return b
}

// dropDelivered removes delivered events from the spool, the queue on the local disk.
func (d *delivery) dropDelivered() error {
	if d.delivered && d.toBind != "" {
		if err := d.spool.bind(d.toBind); err != nil {
			return err
		}
		d.toBind = ""
	}

	err := d.spool.drop(d.toDrop, d.receipt)
	if err == nil {
		d.toDrop, d.receipt = nil, receipt{}
	}
	return err
}

// step does the next piece of work: it closes a fully delivered part (a run of events with its own
// delivery position), delivers a batch, or waits until there are events. Events that the position
// in the cluster already covers are dropped unsent.
func (d *delivery) step(ctx context.Context) error {
	if oldest, complete := d.spool.firstPart(); complete {
		return d.finishPart(ctx, oldest)
	}

	watermark := d.spool.watermark() // events that are not yet on disk have no earlier timestamp
	next := d.nextBatch()
	events := next.events
	err := next.err
	if gap, isGap := errors.AsType[*gapError](err); isGap {
		return d.spool.skipGap(gap)
	}
	if err == nil && (d.position == nil || d.part != next.part) {
		err = d.loadPosition(ctx, next.part)
	}
	if err != nil {
		return err
	}

	if len(events) == 0 {
		return d.reportOrWait(ctx, watermark)
	}
	if d.isCloned(events) {
		return d.forkPart()
	}

	undelivered := events
	for len(undelivered) > 0 && undelivered[0].number <= d.position.Last {
		undelivered = undelivered[1:]
	}
	if len(undelivered) == 0 {
		d.delivered = true
		d.toDrop = append(d.toDrop, events...) // the previous batch may still be there
		d.noteReceipt(ctx, events[len(events)-1])
		return d.dropDelivered()
	}

	return d.writeAndPrefetch(ctx, events, undelivered, watermark)
}

// writeAndPrefetch writes undelivered, which is a suffix of events, to the cluster. To overlap disk
// and network, it meanwhile drops the previous batch from the spool and reads the next. watermark
// is a lower bound for the timestamps of events that are not yet in the spool.
func (d *delivery) writeAndPrefetch(
	ctx context.Context, events, undelivered []spooledEvent, watermark time.Time,
) error {
	var prefetched batch
	var reading sync.WaitGroup
	maxEvents := d.batchLimit
	reading.Go(func() {
		prefetched.err = d.dropDelivered()
		if prefetched.err == nil {
			prefetched = d.readBatch(events[len(events)-1].number, maxEvents)
		}
	})

	delivered, err := d.writeEvents(ctx, undelivered, watermark)
	reading.Wait()
	if !delivered {
		return err // nil if the next step should simply try again
	}

	d.toDrop = events
	d.delivered = d.delivered || d.position.Last >= events[0].number
	if last := events[len(events)-1]; d.position.Last >= last.number { // otherwise it was skipped
		d.noteReceipt(ctx, last)
	}
	if _, isGap := errors.AsType[*gapError](prefetched.err); prefetched.err != nil && !isGap {
		return prefetched.err
	}
	if len(prefetched.events) > 0 && prefetched.part == d.part {
		d.prefetched = &prefetched
		return nil
	}
	return d.dropDelivered() // drop now: Flush may be waiting, or the part may be complete
}

// loadPosition reads from the cluster how far the events of eventPart have been delivered, and
// makes that part the current one.
func (d *delivery) loadPosition(ctx context.Context, eventPart part) error {
	p, err := readPosition(ctx, d.db, eventPart.positionKey())
	if err == nil {
		err = d.checkReceipt(ctx, eventPart, p)
	}
	if err == nil {
		d.part, d.position = eventPart, &p
	}
	return err
}

// writeEvents writes events to the cluster, atomically with the position that marks them as
// delivered. It returns false without an error if the step must be retried, with a reloaded
// position or a smaller batch. watermark is a lower bound for the timestamps of events that are not
// yet in the spool.
func (d *delivery) writeEvents(
	ctx context.Context, events []spooledEvent, watermark time.Time,
) (delivered bool, err error) {
	var b leveldb.Batch
	for _, e := range events {
		b.Put(e.key, e.event)
	}

	last := events[len(events)-1]
	next := position{
		Last:     last.number,
		Key:      last.key,
		Until:    time.Unix(0, last.time),
		Reported: time.Now(),
		Pending:  int64(d.spool.lastStored() - last.number),
		version:  d.position.version,
	}
	if next.Pending == 0 && watermark.After(next.Until) {
		next.Until = watermark // nothing is pending, so all events before watermark are delivered
	}

	db := d.db
	if isBacklog := d.catchUp.Includes(time.Unix(0, events[0].time)); isBacklog {
		db = db.InBackground()
	}

	d.sentKeys[string(last.key)] = true // lets isCloned recognize this write if its reply is lost
	d.reportedAt = time.Now()
	err = next.write(ctx, db, d.part.positionKey(), &b)

	switch {
	case err == nil:
		d.position = &next
		clear(d.sentKeys)
		d.sentKeys[string(last.key)] = true
		if wasFast := time.Since(d.reportedAt) < requestTimeout/8; wasFast {
			d.batchLimit = min(2*d.batchLimit, batchEvents)
		}
		return true, nil
	case errors.Is(err, skiff.ErrConflict):
		d.position = nil // a copy of the outbox, or an earlier attempt, has moved the position
		return false, nil
	case errors.Is(err, skiff.ErrRejected) && len(events) > 1: // too large, or one event is refused
		d.batchLimit = (len(events) + 1) / 2
		return false, nil
	case errors.Is(err, skiff.ErrRejected) && d.maySkip(last.key):
		d.options.Logger.Warn("skipped an event that the cluster rejects",
			"outbox", d.spool.dir, "key", string(last.key), "err", err)
		return true, nil
	case errors.Is(err, context.DeadlineExceeded): // the network may be too slow for this size
		d.batchLimit = (len(events) + 1) / 2
	}
	return false, fmt.Errorf("deliver %q: %w", events[0].key, err)
}

// maySkip reports whether the user has given up the event with this key.
func (d *delivery) maySkip(key []byte) bool {
	return slices.ContainsFunc(d.options.Skip, func(skip []byte) bool { return bytes.Equal(skip, key) })
}

// reportOrWait handles an empty spool. If a report is due, it writes a position which states that
// all events before watermark are delivered. Otherwise it waits for events, or until a report is
// due.
func (d *delivery) reportOrWait(ctx context.Context, watermark time.Time) error {
	if time.Since(d.reportedAt) >= reportEvery || !d.position.exists() {
		return d.reportIdle(ctx, watermark)
	}

	timer := time.NewTimer(reportEvery - time.Since(d.reportedAt))
	defer timer.Stop()
	d.setAttemptStart(time.Time{}) // idle: Status must not count the wait as a slow attempt
	defer func() { d.setAttemptStart(time.Now()) }()

	select {
	case <-d.spool.pendingSignal():
	case <-timer.C:
	case <-ctx.Done():
		return errs.ContextCause(ctx)
	}
	return nil
}

// reportIdle updates the outbox's position, its progress record in the cluster: nothing is pending,
// and all events before watermark are delivered.
func (d *delivery) reportIdle(ctx context.Context, watermark time.Time) error {
	next := *d.position
	if corrected, err := d.correctTime(ctx); corrected || err != nil {
		return err // after a correction, watermark is wrong; the next step takes a new one
	}

	d.reportedAt = time.Now()
	if !next.exists() { // note the new position on disk first, so that a later Open can remove it
		if err := d.spool.rememberIdlePart(d.part); err != nil {
			return err
		}
	}

	next.Until = watermark
	next.Reported = watermark
	next.Pending = 0
	next.Done = false

	err := next.write(ctx, d.db.InBackground(), d.part.positionKey(), nil)
	d.position = nil // the next step reads it again
	if errors.Is(err, skiff.ErrConflict) {
		return nil
	}
	return err
}

// closeReplacedPosition deletes a leftover position (progress record) from the cluster. Each Open
// starts a [part] with its own position, and replaces the previous part if that had no events.
// Without the deletion, List would return the outbox twice.
func (d *delivery) closeReplacedPosition(ctx context.Context) error {
	key, err := d.spool.replacedPositionKey()
	if err != nil || key == nil {
		return err
	}

	p, err := readPosition(ctx, d.db, key)
	if err != nil || !p.exists() || p.hasEvents() {
		return err
	}

	if err = d.closePosition(ctx, key, p); errors.Is(err, skiff.ErrConflict) {
		return nil // a clone of this machine uses it
	}
	return err
}

// finishPart retires a [part] (normally the events of an earlier Open) that is fully delivered. It
// marks the part's position in the cluster as done, and removes the part from the local spool.
func (d *delivery) finishPart(ctx context.Context, finished part) error {
	if err := d.loadPosition(ctx, finished); err != nil {
		return err
	}

	if d.position.exists() && !d.position.Done {
		err := d.closePosition(ctx, finished.positionKey(), *d.position)
		if errors.Is(err, skiff.ErrConflict) {
			return nil // the next step retries
		}
		if err != nil {
			return err
		}
	}

	if err := d.noteClosedPosition(ctx); err != nil {
		return err
	}

	d.position = nil
	return d.spool.removeFirstPart()
}

// closePosition retires p, the cluster's record of how far a [part] (a series of events) has been
// delivered. It marks p as done, or deletes it if the part had no events. The same write creates
// the position of the next part, so List always includes the outbox. If the connection failed
// between two separate writes, readers would stop waiting for this outbox.
func (d *delivery) closePosition(ctx context.Context, key []byte, p position) error {
	nextPart := d.spool.nextPart()
	now := time.Now()
	next, err := readPosition(ctx, d.db, nextPart.positionKey())
	if err != nil {
		return err
	}

	var positions leveldb.Batch
	if p.hasEvents() { // keep it: a copy of the directory may still hold these events
		closed := p
		closed.Done = true
		closed.Reported = now
		closed.Pending = 0
		positions.Put(key, closed.encode())
	} else {
		positions.Delete(key)
	}

	if !next.exists() {
		initial := position{Until: p.Until, Reported: now, Pending: d.spool.pending()}
		_, ahead, err := d.isFarAhead(ctx, p.Until)
		if err != nil {
			return err
		}
		if ahead { // do not inherit the time of a wrong clock; see correctTime
			initial.Until = time.Time{}
		}
		positions.Put(nextPart.positionKey(), initial.encode())
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err = d.db.Extension(positionExtension).InBackground().WriteIf(ctx, &positions,
		skiff.IfVersion(key, p.version), skiff.IfVersion(nextPart.positionKey(), next.version))
	if err != nil {
		return err
	}

	return d.spool.rememberIdlePart(nextPart)
}

// isCloned reports whether another machine has delivered different events for this part. That
// happens if a running machine is cloned: both machines continue with the same part and the same
// sequence numbers. d.position has the number and key of the last event that the cluster received.
func (d *delivery) isCloned(events []spooledEvent) bool {
	if d.position.hasEvents() && d.spool.isLastPart(d.part) && !d.sentKeys[string(d.position.Key)] {
		return true // the position has a key that this process never sent
	}

	for _, e := range events {
		if e.number == d.position.Last {
			return !bytes.Equal(e.key, d.position.Key)
		}
	}
	return false
}

// forkPart moves the undelivered events of a cloned outbox to a new [part], so that each machine
// has its own delivery position. Events that both machines hold can be delivered twice.
func (d *delivery) forkPart() error {
	d.options.Logger.Warn("outbox was cloned while running; events that both machines hold may be delivered twice",
		"outbox", d.spool.dir, "name", d.part.name)

	d.position, d.prefetched = nil, nil
	if err := d.dropDelivered(); err != nil {
		return err
	}

	d.spool.writeMu.Lock() // a Put in progress would write the old part again
	defer d.spool.writeMu.Unlock()
	return d.spool.beginPart(d.spool.lastDelivered()+1, d.part.prefix)
}
