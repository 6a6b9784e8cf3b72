package faults

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Watches is a workload whose clients increment pairs of keys, and watch them. A watcher resumes
// from its cursor on any node, also after an interruption. It must receive each value of a pair
// exactly once and in order, with the changes to both keys in the same commit.
var Watches = Workload{"watches", func(s *scope) work { return &watches{scope: s} }}

// countedPairs is the number of pairs of keys.
const countedPairs = 4

type watches struct {
	*scope
	watchers     []*watcher                 // each is used only by its client, until the clients stop
	acknowledged [countedPairs]atomic.Int64 // highest acknowledged value of each pair
}

// latest returns the acknowledged numbers.
func (w *watches) latest() (all [countedPairs]int64) {
	for i := range all {
		all[i] = w.acknowledged[i].Load()
	}
	return all
}

// watcher is a client and its local copy of the pairs.
type watcher struct {
	*client
	w       *watches
	cursor  skiff.Cursor
	numbers map[string]int // by key
	copied  uint64         // version of the initial snapshot that is being received
}

func (w *watches) begin(context.Context) error { return nil }

func (w *watches) client(cl *client) (step func()) {
	cl.watches = true
	f := &watcher{client: cl, w: w, numbers: map[string]int{}}
	w.watchers = append(w.watchers, f)

	return func() {
		ctx, cancel := cl.opContext()
		defer cancel()
		switch cl.rnd.IntN(8) {
		case 0, 1, 2:
			_ = f.follow(ctx, cl.anyDB(), 0) // follow records the result
		case 3:
			f.failToWrite(ctx)
		default:
			f.count(ctx)
		}
	}
}

// count adds one to both keys of a pair.
func (f *watcher) count(ctx context.Context) {
	i := f.rnd.IntN(countedPairs)
	var failedRead error
	var written int64
	err := f.db().Update(ctx, func(tx *skiff.Tx) error {
		value, err := tx.Get(f.w.key(fmt.Sprint("a-", i)))
		failedRead = nil
		if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
			failedRead = err
			return err
		}

		n, _ := strconv.Atoi(string(value)) // 0 if the key is absent
		written = int64(n) + 1
		next := strconv.AppendInt(nil, written, 10)
		return errors.Join(tx.Put(f.w.key(fmt.Sprint("a-", i)), next), tx.Put(f.w.key(fmt.Sprint("b-", i)), next))
	})
	if failedRead != nil {
		f.w.answered(failedRead)
		return
	}

	f.w.committed(err)
	for before := f.w.acknowledged[i].Load(); err == nil && before < written &&
		!f.w.acknowledged[i].CompareAndSwap(before, written); {
		before = f.w.acknowledged[i].Load()
	}
}

// failToWrite makes a write whose condition does not hold. No watcher may see it.
func (f *watcher) failToWrite(ctx context.Context) {
	var b leveldb.Batch
	b.Put(f.w.key("a-0"), []byte("never"))
	_, err := f.db().WriteIf(ctx, &b, skiff.IfPresent(f.w.key("nosuch")))
	if f.w.wrote(err) == applied {
		f.w.failf("a write is applied although its condition does not hold")
	}
}

// follow watches until the watcher is in sync up to version until. If until is 0, it watches for a
// short time.
func (f *watcher) follow(ctx context.Context, db *skiff.DB, until uint64) error {
	var failure error
	commits, notifications, most, pause := 0, 0, 20, time.Duration(0)
	if until == 0 && f.rnd.IntN(3) == 0 { // slower than the writes, so that commits queue at the node
		most, pause = 200, time.Duration(f.rnd.IntN(5))*time.Millisecond
	}
	var since [countedPairs]int64 // values acknowledged at the previous progress notification

	for c, err := range db.Watch(ctx, util.BytesPrefix(f.w.key("")),
		skiff.After(f.cursor), skiff.WithState(), skiff.ProgressEvery(100*time.Millisecond)) {
		if err == nil || errors.Is(err, skiff.ErrCompacted) {
			f.served()
		}

		switch {
		case errors.Is(err, skiff.ErrCompacted):
			f.cursor = "" // the next watch starts with an initial snapshot
		case err != nil:
			failure = err
		case c.Copy:
			f.copy(c)
			continue
		default:
			if f.cursor == "" && f.copied != c.Version {
				clear(f.numbers) // the initial snapshot was empty
			}
			f.cursor, f.copied = c.Cursor, 0
			f.see(c)
		}

		if len(c.Changes) > 0 {
			commits++
		} else {
			notifications++
		}
		if err == nil && len(c.Changes) == 0 {
			f.checkProgress(c, since)
			since = f.w.latest()
		}

		time.Sleep(pause)
		if until > 0 && c.Version >= until && !c.Stale || until == 0 && (commits > most || notifications > most/10) {
			break
		}
	}

	if !f.w.answered(failure) {
		return failure
	}
	return nil
}

func (f *watcher) copy(c skiff.Commit) {
	if f.copied != c.Version {
		clear(f.numbers)
		f.copied = c.Version
	}
	for _, ch := range c.Changes {
		f.numbers[strings.TrimPrefix(string(ch.Key), f.w.prefix)] = atoi(string(ch.Value))
	}
}

func (f *watcher) see(c skiff.Commit) {
	for _, ch := range c.Changes {
		key, n := strings.TrimPrefix(string(ch.Key), f.w.prefix), atoi(string(ch.Value))
		if n != f.numbers[key]+1 {
			f.w.failf("version %d: %s is %s after %d", c.Version, key, ch.Value, f.numbers[key])
		}
		f.numbers[key] = n
	}

	for i := range countedPairs {
		if a, b := f.numbers[fmt.Sprint("a-", i)], f.numbers[fmt.Sprint("b-", i)]; a != b {
			f.w.failf("version %d divides pair %d: %d and %d", c.Version, i, a, b)
		}
	}
}

// checkProgress checks that the watcher has received all values in since when a progress
// notification arrives. Those values were acknowledged before the node confirmed that the watch is
// current.
func (f *watcher) checkProgress(c skiff.Commit, since [countedPairs]int64) {
	for i, n := range since {
		if got := f.numbers[fmt.Sprint("a-", i)]; !c.Stale && f.cursor != "" && int64(got) < n {
			f.w.failf("a progress notification at version %d calls a-%d current at %d, after %d was acknowledged",
				c.Version, i, got, n)
		}
	}
}

// check lets all watchers catch up, and compares their local copies with the database.
func (w *watches) check(ctx context.Context) {
	w.t.Helper()
	db := w.nodes.Client().WithContext(ctx)
	view, err := db.GetSnapshot()
	if err != nil {
		w.failf("snapshot: %v", err)
		return
	}
	defer view.Release()
	stats, err := db.NodeStats(ctx)
	if err != nil {
		w.failf("statistics: %v", err)
		return
	}

	for i, f := range w.watchers {
		for f.follow(ctx, f.anyDB(), stats.AppliedIndex) == nil && f.cursor == "" {
		}

		for pair := range countedPairs {
			key := fmt.Sprint("a-", pair)
			value, err := view.Get(w.key(key), nil)
			if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
				w.failf("get %s: %v", key, err)
				return
			}
			if want, _ := strconv.Atoi(string(value)); f.numbers[key] != want {
				w.failf("watcher %d: %s is at %d, want %d", i, key, f.numbers[key], want)
			}
		}
	}
}
