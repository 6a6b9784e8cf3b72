package queue

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
)

var errOwnerChanged = errors.New("the key with the ID of the queue's cluster has changed")

// viewState says whether a view is good enough for claims.
type viewState int

const (
	unwatched viewState = iota // the watch has not started
	unloaded                   // a watch has started, and the keys must be read
	current
	behind // a claim has conflicted, and the next update may say with what
)

// view is a worker's copy of the head of the queue, which a watch keeps up to date. After a load, a
// change can be older than the view. The watch then brings the later changes too.
type view struct {
	db      *skiff.DB
	keys    layout
	cluster string
	self    string          // the ID of this worker
	claims  map[string]bool // worker.claims

	state            viewState
	ready, scheduled window
	workers          []string // the IDs of the live workers, sorted
	suspects         []string // the keys of workers that seem to have no lease; see deleteIfUnleased
	isOwner          bool     // the queue belongs to this cluster

	// running has the claimed jobs by worker and key, except those that this session attends to.
	running map[string]map[string]*entry

	// The cluster's clock showed clusterTime at clockReadAt, on this machine's monotonic clock.
	clusterTime, clockReadAt time.Time
}

// update applies a commit of the watch.
func (v *view) update(u update) {
	if u.isFirst {
		v.state = unloaded
	}
	if v.state == unloaded { // the load will have these changes
		return
	}

	v.state = current
	for _, c := range u.changes {
		v.apply(c)
	}
}

func (v *view) apply(c skiff.Change) {
	key := string(c.Key)
	if key == string(v.keys.owner()) {
		v.isOwner = !c.Deleted && string(c.Value) == v.cluster
		return
	}

	e, isJob := v.keys.parseEntry(key, c.Value)
	switch {
	case !isJob:
		v.applyToWorkers(c)
	case c.Deleted:
		v.remove(e.header, key)
	case e.state == ready:
		v.ready.put(e)
	case e.state == scheduled:
		v.scheduled.put(e)
	case e.state == running && (e.worker != v.self || !v.claims[key]):
		if v.running[e.worker] == nil {
			v.running[e.worker] = map[string]*entry{}
		}
		v.running[e.worker][key] = e
	}
}

func (v *view) applyToWorkers(c skiff.Change) {
	id, isWorker := strings.CutPrefix(string(c.Key), v.keys.workers(v.cluster))
	if !isWorker {
		return
	}

	if i, found := slices.BinarySearch(v.workers, id); found && c.Deleted {
		v.workers = slices.Delete(v.workers, i, i+1)
	} else if !found && !c.Deleted {
		v.workers = slices.Insert(v.workers, i, id)
	}

	if !c.Deleted && c.Expiry != skiff.ExpiryLeased {
		v.suspects = append(v.suspects, string(c.Key))
	}
}

// deleteIfUnleased deletes a worker's key unless it has a lease. "skiff undo --revive" and "skiff
// load --revive" restore such a key as a permanent one, which would keep its claims for ever.
func (v *view) deleteIfUnleased(ctx context.Context, key []byte) error {
	_, version, err := v.db.GetVersioned(ctx, key)
	if err != nil {
		return err
	}
	expiry, err := v.db.Expiry(ctx, key)
	if err != nil || expiry == skiff.ExpiryLeased || expiry == skiff.ExpiryUnknown {
		return err
	}

	batch := new(leveldb.Batch)
	batch.Delete(key)
	_, err = v.db.WriteIf(ctx, batch, skiff.IfVersion(key, version))
	return err
}

// checkSuspects deletes the keys of workers without a lease. The watch then reports them as dead.
func (v *view) checkSuspects(ctx context.Context) error {
	for len(v.suspects) > 0 {
		err := v.deleteIfUnleased(ctx, []byte(v.suspects[0]))
		hasChanged := errors.Is(err, skiff.ErrNotFound) || errors.Is(err, skiff.ErrConflict)
		if err != nil && !hasChanged {
			return err
		}
		v.suspects = v.suspects[1:]
	}
	return nil
}

// remove removes a job, if the view has it.
func (v *view) remove(h header, key string) {
	switch h.state {
	case ready:
		v.ready.remove(key)
	case scheduled:
		v.scheduled.remove(key)
	case running:
		delete(v.running[h.worker], key)
		if len(v.running[h.worker]) == 0 {
			delete(v.running, h.worker)
		}
	}
}

func (v *view) isAlive(worker string) bool {
	_, found := slices.BinarySearch(v.workers, worker)
	return found
}

// refresh reads the keys that the view lacks. It also fails if the worker may no longer work.
func (v *view) refresh(ctx context.Context) error {
	if v.state == unwatched {
		return nil
	}
	if v.state == unloaded {
		if err := v.load(ctx); err != nil {
			return err
		}
	}

	switch {
	case !v.isOwner:
		return errOwnerChanged
	case !v.isAlive(v.self):
		return skiff.ErrLeaseEnded
	}

	if err := v.checkSuspects(ctx); err != nil {
		return err
	}
	if err := v.ready.fill(ctx, v.db, v.keys); err != nil {
		return err
	}
	return v.scheduled.fill(ctx, v.db, v.keys)
}

// load starts over with empty windows, and reads all other keys. It reads the claims before the
// workers, so that the claim of a new worker does not look abandoned.
func (v *view) load(ctx context.Context) error {
	v.ready, v.scheduled = newWindow(v.keys.jobs(ready)), newWindow(v.keys.jobs(scheduled))
	v.running = map[string]map[string]*entry{}
	v.workers, v.suspects, v.isOwner = nil, nil, false

	ranges := []*util.Range{v.keys.jobs(running), prefixRange(v.keys.workers(v.cluster)), rangeOf(v.keys.owner())}
	for _, keys := range ranges {
		if err := v.loadRange(ctx, keys); err != nil {
			return err
		}
	}

	v.state = current
	return nil
}

func (v *view) loadRange(ctx context.Context, keys *util.Range) error {
	it := v.db.WithContext(ctx).NewIterator(keys, nil)
	defer it.Release()

	for it.Next() {
		v.apply(skiff.Change{Key: it.Key(), Value: slices.Clone(it.Value()), Expiry: records.ExpiryAt(it)})
	}
	return it.Error()
}

// clockLife is how long a reading of the cluster's clock serves to compute a sleep.
const clockLife = time.Minute

// markDue marks the scheduled jobs that are due, and returns the time until the next one is. This
// machine's clock only decides when to ask. A job is due once the cluster has reported its time,
// after the job was seen. So no job is early, even if the cluster's clock is set back.
func (v *view) markDue(ctx context.Context) (untilDue time.Duration, err error) {
	jobs := v.scheduled.jobs
	first := slices.IndexFunc(jobs, func(e *entry) bool { return e.dueSince.IsZero() })
	if first < 0 {
		return longestSleep, nil
	}

	if age := time.Since(v.clockReadAt); age < clockLife {
		if wait := jobs[first].time.Sub(v.clusterTime.Add(age)); wait > 0 {
			return min(wait, longestSleep), nil
		}
	}

	now, err := v.db.Now(ctx)
	if err != nil {
		return 0, err
	}
	v.clusterTime, v.clockReadAt = now, time.Now()

	for _, e := range jobs[first:] {
		if wait := e.time.Sub(now); wait > 0 {
			return min(max(wait, time.Millisecond), longestSleep), nil // jobs within 1 ms share a reading
		}
		if e.dueSince.IsZero() {
			e.dueSince = v.clockReadAt
		}
	}
	return longestSleep, nil
}
