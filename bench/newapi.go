//go:build !baseline

package main

import (
	"context"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/queue"
)

// This file has all uses of API that older commits lack. The build for -baseline leaves it out.

func runBulk(db *skiff.DB, rows *rowSource) error {
	return bulk.Run(context.Background(), db, func(_ context.Context, w *bulk.Writer) error { return rows.each(w.Put) })
}

// countTransfers counts the snapshots that n sends, until it stops.
func countTransfers(n *skiff.Node) *transferCounter {
	const buffer = 1024 // 16 s of events at the default rate
	counter := new(transferCounter)
	events := n.Subscribe(buffer, skiff.KindTransferProgress)
	go func() {
		for e := range events.C {
			if p, ok := e.(skiff.TransferProgress); ok && !p.Receiving {
				counter.addProgress(p.Time, p.Index, p.Bytes)
			}
		}
	}()
	return counter
}

// openSkiffWithSmallBlocks uses the options that docs/sizing.md recommends for random gets.
func openSkiffWithSmallBlocks(dir string, c *cluster) error {
	state := skiff.DefaultStateOptions()
	state.BlockSize = 4 << 10
	return openSkiff(skiff.Storage{StateOptions: state}, inProcess)(dir, c)
}

// openTunedGoleveldb opens a local database with the options of Skiff's state store. It shows the
// least that Skiff could cost with those options.
func openTunedGoleveldb(dir string, c *cluster) error {
	o := skiff.DefaultStateOptions()
	o.CompactionTotalSizeMultiplierPerLevel = storage.DefaultLevelMultipliers()
	return openGoleveldbWith(o, dir, c)
}

// skiffQueue adds each job in a transaction of its own, and works with the default options.
type skiffQueue struct {
	db   *skiff.DB
	jobs *queue.Queue[job]
}

func (c skiffClient) openQueue(context.Context) (jobQueue, error) { //nolint:unparam // that of NATS has an error
	return skiffQueue{db: c.db, jobs: queue.New[job](c.db, "jobs/")}, nil
}

func (q skiffQueue) add(ctx context.Context, j job) error {
	return q.db.Update(ctx, func(tx *skiff.Tx) error { return q.jobs.Add(tx, j, time.Time{}) })
}

func (q skiffQueue) work(ctx context.Context, run func(job)) error {
	return q.jobs.Work(ctx, queue.Options{}, func(_ context.Context, j *queue.Job[job]) error {
		run(j.Value)
		return nil
	})
}

func (q skiffQueue) length(ctx context.Context) (int, error) {
	s, err := q.jobs.Stats(ctx)
	return s.Due + s.Scheduled + s.Running + s.Dead, err
}
