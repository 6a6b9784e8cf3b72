package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/lock"
)

const (
	stepInterval   = 500 * time.Millisecond
	queueLength    = 16_000
	valueSize      = 16 << 10
	eventsPerStep  = 50
	ttlKeysPerStep = 100
	ttl            = time.Minute
)

// load is a queue of large values, keys with a TTL, and locks.
type load struct {
	db      *skiff.DB
	cancel  context.CancelFunc
	running sync.WaitGroup
	written atomic.Int64 // bytes of the queue's values
	failed  atomic.Int64 // steps that had to be repeated
}

func startLoad(ctx context.Context, db *skiff.DB) *load {
	l := &load{db: db}
	ctx, l.cancel = context.WithCancel(ctx)
	l.running.Go(func() { l.repeat(ctx, l.advanceQueue) })
	l.running.Go(func() { l.repeat(ctx, l.putExpiring) })
	l.running.Go(func() { l.repeat(ctx, l.takeLock) })
	return l
}

func (l *load) stop() {
	l.cancel()
	l.running.Wait()
}

// repeat runs the numbered steps of a workload until ctx is done. It retries a failed step.
func (l *load) repeat(ctx context.Context, step func(context.Context, int) error) {
	ticks := time.Tick(stepInterval)
	for i := 0; ctx.Err() == nil; <-ticks {
		if err := step(ctx, i); err == nil {
			i++
		} else if ctx.Err() == nil {
			l.failed.Add(1)
			fmt.Fprintln(os.Stderr, "soak:", err)
		}
	}
}

func (l *load) advanceQueue(_ context.Context, step int) error {
	b, value := new(leveldb.Batch), make([]byte, valueSize)
	for i := step * eventsPerStep; i < (step+1)*eventsPerStep; i++ {
		_, _ = rand.Read(value) // never fails
		b.Put(fmt.Appendf(nil, "event/%012d", i+queueLength), value)
		b.Delete(fmt.Appendf(nil, "event/%012d", i))
	}
	err := l.db.Write(b, nil)
	if err == nil {
		l.written.Add(eventsPerStep * valueSize)
	}
	return err
}

func (l *load) putExpiring(context.Context, int) error {
	b := new(leveldb.Batch)
	for range ttlKeysPerStep {
		b.Put([]byte("session/"+rand.Text()), []byte(rand.Text()))
	}
	return l.db.WithTTL(ttl).Write(b, nil)
}

func (l *load) takeLock(ctx context.Context, step int) error {
	jobLock, err := lock.Take(ctx, l.db, fmt.Sprint("job/", step), lock.Options{})
	if err != nil {
		return err
	}
	return jobLock.Close(ctx)
}
