package main

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/queue"
)

func init() { generators["queue"] = writeQueue }

// writeQueue leaves a job in each state. Each job's value names its state.
func writeQueue(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()
	jobs := queue.New[string](db, "jobs/")

	// The worker has one slot, which the running job keeps until the crash.
	options := queue.Options{
		Concurrency: 1,
		TTL:         leaseTTL,
		Retry:       func(_ int, err error) (time.Duration, bool) { return leaseTTL, err.Error() != "dead" },
	}
	started := make(chan struct{})
	go func() {
		_ = jobs.Work(ctx, options, func(_ context.Context, job *queue.Job[string]) error {
			started <- struct{}{}
			if job.Value == "running" {
				select {}
			}
			return errors.New(job.Value)
		})
	}()

	add := func(value string, due time.Time) error {
		return db.Update(ctx, func(tx *skiff.Tx) error { return jobs.Add(tx, value, due) })
	}
	for _, value := range []string{"dead", "failed", "running"} {
		if err := add(value, time.Time{}); err != nil {
			return err
		}
		<-started
	}
	return errors.Join(add("ready", time.Time{}), add("scheduled", time.Now().Add(leaseTTL)))
}
