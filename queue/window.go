package queue

import (
	"context"
	"slices"
	"strings"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// windowSize is the weight up to which a window reads jobs. It reads again below half of that, and
// drops jobs above twice that.
const windowSize = 1024

// weight counts each 4 KiB of a value as a further job, so a window has about 8 MiB at most.
func (e *entry) weight() int { return 1 + len(e.value)>>12 }

// window has the first jobs of one state. It reads only beyond its horizon, so it does not walk the
// tombstones of finished jobs again.
type window struct {
	jobs   []*entry // all jobs before horizon, by key
	weight int      // of jobs

	// The keys from horizon to limit have not been read. The two are equal if the window has all jobs.
	horizon, limit string
}

func newWindow(keys *util.Range) window {
	return window{horizon: string(keys.Start), limit: string(keys.Limit)}
}

func (w *window) find(key string) (i int, found bool) {
	return slices.BinarySearchFunc(w.jobs, key, func(e *entry, key string) int { return strings.Compare(e.key, key) })
}

// put adds or replaces a job, unless it is beyond the horizon.
func (w *window) put(e *entry) {
	if e.key >= w.horizon {
		return
	}

	w.remove(e.key)
	i, _ := w.find(e.key)
	w.jobs = slices.Insert(w.jobs, i, e)
	w.weight += e.weight()

	// The window stays at windowSize or above, or fill would read a large job again at once.
	for w.weight > 2*windowSize {
		last := w.jobs[len(w.jobs)-1]
		if w.weight-last.weight() < windowSize {
			break
		}
		w.horizon = last.key
		w.remove(last.key)
	}
}

func (w *window) remove(key string) {
	if i, found := w.find(key); found {
		w.weight -= w.jobs[i].weight()
		w.jobs = slices.Delete(w.jobs, i, i+1)
	}
}

// fill moves the horizon if the window runs low. The read is linearizable, so it has each change
// that put has skipped.
func (w *window) fill(ctx context.Context, db *skiff.DB, keys layout) error {
	if w.horizon == w.limit || w.weight >= windowSize/2 {
		return nil
	}

	it := db.WithContext(ctx).NewIterator(&util.Range{Start: []byte(w.horizon), Limit: []byte(w.limit)}, nil)
	defer it.Release()
	for it.Next() {
		key := string(it.Key())
		w.horizon = key + "\x00"
		if e, isJob := keys.parseEntry(key, slices.Clone(it.Value())); isJob {
			w.put(e)
		}
		if w.weight >= windowSize {
			return nil
		}
	}
	if err := it.Error(); err != nil {
		return err
	}

	w.horizon = w.limit
	return nil
}
