package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// catchUpResult measures a member that starts, and catches up under steady writes.
type catchUpResult struct {
	DownSeconds float64 `json:"down_seconds"` // under writes, before the start
	InSync      bool    `json:"in_sync"`      // false if it reached the time limit
	// Member covers the time from the member's start until it is in sync, or until the time limit.
	Member footprint `json:"member"`
	Leader footprint `json:"leader"` // during all writes

	Transfers int `json:"transfers"` // including those that were not completed
	// TransferSeconds is the time from the start until the end of the last transfer. It is 0 without
	// a transfer, and unless InSync.
	TransferSeconds float64 `json:"transfer_seconds,omitempty"`
	PeakLogBytes    int64   `json:"peak_log_bytes"`
	Elections       int     `json:"elections"`

	OfferedBytesPerSecond float64 `json:"offered_bytes_per_second"`
	WrittenBytesPerSecond float64 `json:"written_bytes_per_second"` // until in sync
	FailedCalls           int     `json:"failed_calls"`

	// The end of the last transfer divides During from After. Without a transfer, the time at which
	// the member is in sync does. After is nil unless InSync.
	During longestCalls  `json:"during"`
	After  *longestCalls `json:"after,omitempty"`
}

type longestCalls struct {
	PutSeconds float64 `json:"put_seconds"`
	GetSeconds float64 `json:"get_seconds"`
}

const (
	batchBytes = batched * recordSize
	// maxLag is how far a member that is in sync may be behind the leader's commit index.
	maxLag = 250 * time.Millisecond
)

// catchUpLimit returns how long a member may take to catch up: two minutes, plus six transfers at
// the default rate. That is 17 minutes for 10 GB.
func catchUpLimit(keys int) time.Duration {
	const transferRate = 64 << 20
	transfer := time.Duration(int64(keys)*recordSize/transferRate) * time.Second
	return 2*time.Minute + 6*transfer
}

// catchUp is one measurement of a member that is down at first.
type catchUp struct {
	run            *largeRun
	leader, member int
	downtime       time.Duration
	limit          time.Duration

	batches, puts, gets *callLog
	begun               time.Time    // of the writes
	waitEnded           time.Time    // the member was in sync, or reached the limit
	before, latest      memberStatus // of the other members
	serving             bool         // the member takes commands
	result              catchUpResult
}

// measure returns a result even if the member does not catch up under writes. The member then
// catches up without them, because the next steps need it.
func (c *catchUp) measure(ctx context.Context) (_ *catchUpResult, err error) {
	// Pinned, so that the gets read the sender's store. A short timeout would cut off a long stall.
	options := skiff.DialOptions{Pin: true, RequestTimeout: time.Minute}
	db, err := skiff.Dial(ctx, []string{c.run.addresses()[c.leader]}, options)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	if err := c.sample(); err != nil {
		return nil, err
	}
	c.before = c.latest

	c.result.Leader, err = c.run.observe([]int{c.leader}, func() error {
		load := c.startLoad(ctx, db)
		defer load.stop()
		return c.bringBack(ctx)
	})
	if err != nil {
		return nil, err
	}

	c.summarize()
	if err := c.checkGets(); err != nil {
		return &c.result, err
	}

	result := c.result // a copy, since awaitSync keeps sampling
	inSync, err := c.awaitSync(ctx, max(c.limit, memberTimeout))
	if err == nil && !inSync {
		err = errors.New("the member does not catch up even without writes")
	}
	return &result, err
}

// startLoad starts the batches, and the probes with single puts and gets.
func (c *catchUp) startLoad(ctx context.Context, db *skiff.DB) *steadyLoad {
	l := c.run
	label := fmt.Sprint("catch up from ", c.before.CommitIndex) // other keys than the cached ones
	var writers []*worker
	for i := range fillWriters {
		writers = append(writers, newWorker(i, l.keys, label))
	}

	batch := func(w *worker) error {
		b := new(leveldb.Batch)
		for range batched {
			b.Put(l.record(w.rand.IntN(w.keys)))
		}
		return db.Write(b, nil)
	}
	put := func(w *worker) error {
		key, value := l.record(w.rand.IntN(w.keys))
		return db.Put(key, value, nil)
	}
	get := func(w *worker) error { return l.check(db, w.rand.IntN(w.keys)) }

	c.result.OfferedBytesPerSecond = l.config.largeRate * (1 << 20)
	batchInterval := time.Duration(batchBytes / c.result.OfferedBytesPerSecond * float64(time.Second))
	c.begun = time.Now()
	load := newSteadyLoad(ctx)
	c.batches = load.start(batchInterval, batch, writers...)
	c.puts = load.start(stallProbeInterval, put, newWorker(0, l.keys, label+", puts"))
	c.gets = load.start(stallProbeInterval, get, newWorker(0, l.keys, label+", gets"))
	return load
}

// bringBack starts the member after its downtime, and waits until it is in sync. It then keeps
// sampling, because the leader still has to delete the SSTables and the log that it has kept.
func (c *catchUp) bringBack(ctx context.Context) (err error) {
	if err := c.sampleFor(ctx, c.downtime); err != nil {
		return err
	}

	c.result.Member, err = c.run.observe([]int{c.member}, func() (err error) {
		if err := c.run.start(c.member); err != nil {
			return err
		}
		c.result.InSync, err = c.awaitSync(ctx, c.limit)
		c.waitEnded = time.Now()
		return err
	})
	if err != nil || !c.result.InSync {
		return err
	}

	return c.sampleFor(ctx, c.run.config.largeOutage/2)
}

func (c *catchUp) sample() (err error) {
	c.latest, err = combinedStatus(without(c.run.members, c.member))
	c.result.PeakLogBytes = max(c.result.PeakLogBytes, c.latest.LogBytes)
	return err
}

func (c *catchUp) sampleFor(ctx context.Context, d time.Duration) error {
	for begun := time.Now(); time.Since(begun) < d; {
		if err := sleep(ctx, maxLag); err != nil {
			return err
		}
		if err := c.sample(); err != nil {
			return err
		}
	}
	return nil
}

// awaitSync waits until the member has applied all that was committed maxLag earlier. A
// linearizable read alone proves less: it may have waited for seconds.
func (c *catchUp) awaitSync(ctx context.Context, limit time.Duration) (inSync bool, err error) {
	for begun := time.Now(); time.Since(begun) < limit; {
		if err := c.sample(); err != nil {
			return false, err
		}
		if err := sleep(ctx, maxLag); err != nil {
			return false, err
		}
		inSync, err = c.hasApplied(c.latest.CommitIndex)
		if inSync || err != nil {
			return inSync, err
		}
	}
	return false, nil
}

func (c *catchUp) hasApplied(index uint64) (_ bool, err error) {
	p := c.run.members[c.member]
	if !c.serving {
		c.serving, err = p.pollStage("linearizable")
	}
	if !c.serving {
		return false, err
	}
	status, err := p.status()
	return status.AppliedIndex >= index, err
}

// summarize completes the result, after the load has stopped.
func (c *catchUp) summarize() {
	r := &c.result
	r.DownSeconds = c.downtime.Seconds()
	r.Transfers = c.latest.Sent.Count - c.before.Sent.Count
	r.Elections = int(c.latest.Term - c.before.Term)

	r.WrittenBytesPerSecond = c.batches.rate(c.begun, c.waitEnded) * batchBytes
	failures := slices.Concat(c.batches.failures(), c.puts.failures(), c.gets.failures())
	r.FailedCalls = len(failures)
	if len(failures) > 0 {
		progress("large: %d calls failed, such as: %v", len(failures), failures[0])
	}

	boundary := c.waitEnded
	if r.InSync && r.Transfers > 0 {
		boundary = c.latest.Sent.LastProgress
		r.TransferSeconds = boundary.Sub(c.run.members[c.member].begun).Seconds()
	}
	r.During = c.longestCalls(c.begun, boundary)
	if r.InSync {
		r.After = new(c.longestCalls(boundary, time.Now()))
	}

	progress("large: in sync: %t, after %s and %d transfers, under writes of %s/s",
		r.InSync, seconds(r.Member.Seconds), r.Transfers, size(r.WrittenBytesPerSecond))
}

func (c *catchUp) longestCalls(from, to time.Time) longestCalls {
	return longestCalls{
		PutSeconds: c.puts.longest(from, to).Seconds(),
		GetSeconds: c.gets.longest(from, to).Seconds(),
	}
}

// checkGets fails if a get saw wrong data. Other failed calls are only counted.
func (c *catchUp) checkGets() error {
	for _, err := range c.gets.failures() {
		if errors.Is(err, errWrongValue) || errors.Is(err, leveldb.ErrNotFound) {
			return err
		}
	}
	return nil
}
