package watch_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table"
)

// These tests cover copies that WithResync keeps in sync over several interrupted runs.

const (
	rowPrefix = "row/"
	chunkRows = 1000 // the rows in a full chunk of a snapshot
	rowCount  = 3500 // the rows at the start

	// viewExpiry is longer than the 10 s after which a snapshot continues with a new read view.
	viewExpiry = 11 * time.Second
)

// step is the smallest part of a watch that a copy applies. A crash can come between any two.
type step struct {
	reset   bool          // a table's Reset
	covers  *util.Range   // discard the keys in this range
	change  *skiff.Change // put or delete a key
	cursor  skiff.Cursor  // resumes the watch after this step
	matches uint64        // if not 0, the copy now has the source's content at this version
}

// stepWatch watches the rows with WithResync, from a cursor.
type stepWatch func(ctx context.Context, db *skiff.DB, after skiff.Cursor) iter.Seq2[step, error]

func resyncOptions(after skiff.Cursor) []skiff.WatchOption {
	return []skiff.WatchOption{skiff.WithResync(), skiff.After(after), skiff.ProgressEvery(time.Second)}
}

// tableSteps is the stepWatch of Table.Watch, with one step for each change.
func tableSteps(ctx context.Context, db *skiff.DB, after skiff.Cursor) iter.Seq2[step, error] {
	rows := table.New[string, []byte](db, rowPrefix).WithValues(table.Raw{})
	return func(yield func(step, error) bool) {
		for c, err := range rows.Watch(ctx, resyncOptions(after)...) {
			s := step{reset: c.Kind == table.Reset, cursor: c.Cursor}
			if c.Kind == table.Put || c.Kind == table.Delete {
				s.change = &skiff.Change{
					Key:     []byte(rowPrefix + c.Key),
					Value:   c.Value,
					Deleted: c.Kind == table.Delete,
				}
			}
			if !c.Copy && !c.More {
				s.matches = c.Version
			}

			if !yield(s, err) {
				return
			}
		}
	}
}

// dbSteps is the stepWatch of DB.Watch.
func dbSteps(ctx context.Context, db *skiff.DB, after skiff.Cursor) iter.Seq2[step, error] {
	return func(yield func(step, error) bool) {
		previous := after
		for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte(rowPrefix)), resyncOptions(after)...) {
			if err != nil {
				yield(step{}, err)
				return
			}

			for _, s := range splitCommit(commit, previous) {
				if !yield(s, nil) {
					return
				}
			}
			previous = commit.Cursor
		}
	}
}

// splitCommit returns the steps of a program that applies Covers, then each change, and only then
// replaces its previous cursor.
func splitCommit(commit skiff.Commit, previous skiff.Cursor) []step {
	steps := []step{{covers: commit.Covers, cursor: previous}}
	for i := range commit.Changes {
		steps = append(steps, step{change: &commit.Changes[i], cursor: previous})
	}

	last := &steps[len(steps)-1]
	last.cursor = commit.Cursor
	if !commit.Copy {
		last.matches = commit.Version
	}
	return steps
}

// rowCopy is a program's copy of the rows.
type rowCopy struct {
	rows    state
	cursors []skiff.Cursor // the distinct cursors of the applied steps, since the last Reset
}

func newRowCopy() *rowCopy { return &rowCopy{rows: state{}, cursors: []skiff.Cursor{""}} }

func (c *rowCopy) cursor() skiff.Cursor { return c.cursors[len(c.cursors)-1] }

func (c *rowCopy) apply(s step) {
	switch {
	case s.reset:
		clear(c.rows)
		c.cursors = []skiff.Cursor{s.cursor}
	case s.covers != nil:
		maps.DeleteFunc(c.rows, func(key, _ string) bool { return has(s.covers, key) })
	case s.change != nil && s.change.Deleted:
		c.rows.Delete(s.change.Key)
	case s.change != nil:
		c.rows.Put(s.change.Key, s.change.Value)
	}

	if s.cursor != c.cursor() {
		c.cursors = append(c.cursors, s.cursor)
	}
}

// rowSource is a single node with the rows, and a model of its content.
type rowSource struct {
	t       *testing.T
	cluster *clustertest.Cluster
	db      *skiff.DB // the handle under test
	rows    state
	version uint64 // of the last write
}

// forEachWatch runs a test for both kinds of watch, on a node and on a client. Each run has its own
// source with rowCount rows.
func forEachWatch(t *testing.T, test func(t *testing.T, source *rowSource, watch stepWatch)) {
	t.Parallel()
	for name, watch := range map[string]stepWatch{"Table.Watch": tableSteps, "DB.Watch": dbSteps} {
		for _, handle := range []string{"node", "client"} {
			t.Run(name+"/"+handle, func(t *testing.T) {
				clustertest.Bubble(t, func(t *testing.T) {
					source := newRowSource(t)
					if handle == "client" {
						source.db = clustertest.Dial(source.cluster)
					}
					test(t, source, watch)
				})
			})
		}
	}
}

func newRowSource(t *testing.T) *rowSource {
	c := clustertest.New(t, 1, func(o *skiff.Options) {
		clustertest.InMemory(o)
		clustertest.ManualSnapshots(o)
	})
	source := &rowSource{t: t, cluster: c, db: c.Node(0).DB(), rows: state{}}

	batch := new(leveldb.Batch)
	for i := range rowCount {
		batch.Put(rowKey(i), []byte("initial"))
	}
	source.write(batch)
	return source
}

func rowKey(i int) []byte { return fmt.Appendf(nil, "%s%04d", rowPrefix, i) }

func (s *rowSource) write(batch *leveldb.Batch) {
	version, err := s.db.WriteIf(s.t.Context(), batch)
	require.NoError(s.t, err)

	s.version = version
	require.NoError(s.t, batch.Replay(s.rows))
}

func (s *rowSource) deleteRow(i int) {
	batch := new(leveldb.Batch)
	batch.Delete(rowKey(i))
	s.write(batch)
}

// writeRandomly commits one to three batches. Each changes about 1% of the rows, so that it hits
// most parts of a chunk. A third of the changes are deletions, which move the limits of the chunks.
func (s *rowSource) writeRandomly(random *rand.Rand) {
	for range 1 + random.IntN(3) {
		batch := new(leveldb.Batch)
		for range rowCount / 100 {
			key := rowKey(random.IntN(rowCount))
			if random.IntN(3) == 0 {
				batch.Delete(key)
			} else {
				batch.Put(key, fmt.Append(nil, "after ", s.version))
			}
		}
		s.write(batch)
	}
}

// truncateHistory makes all earlier cursors too old.
func (s *rowSource) truncateHistory(random *rand.Rand) {
	before := s.version
	for range 3 { // more than the log keeps
		s.writeRandomly(random)
	}
	s.cluster.Truncate(0)

	for c, err := range s.db.Watch(s.t.Context(), nil, skiff.AfterVersion(before)) {
		if errors.Is(err, skiff.ErrCompacted) {
			return
		}
		if err != nil || len(c.Changes) > 0 {
			s.t.Fatalf("after the truncation: got version %d and %v, want ErrCompacted", c.Version, err)
		}
	}
}

func (s *rowSource) wantEqual(c *rowCopy) {
	s.t.Helper()
	if !maps.Equal(c.rows, s.rows) {
		s.t.Fatalf("the copy has %d rows, want %d: %s", len(c.rows), len(s.rows), difference(c.rows, s.rows))
	}
}

// A copy that applies Reset or Covers, and resumes from the cursor of anything that it has applied,
// ends equal to its source.
func TestResumedCopyEqualsItsSource(t *testing.T) {
	copies := testmode.Sample(2, 40)
	if testmode.Deep() {
		copies = 500
	}
	seed := clustertest.Seed(t)

	forEachWatch(t, func(t *testing.T, source *rowSource, watch stepWatch) {
		random := rand.New(rand.NewPCG(seed, 0))
		for range copies {
			r := &copyRunner{rowSource: source, random: random, watch: watch, copy: newRowCopy()}
			for range 1 + random.IntN(6) {
				r.run(r.randomInterruption())
				r.disturbBetweenRuns()
			}

			r.run(interruption{})
			source.wantEqual(r.copy)
		}
	})
}

// copyRunner updates one copy in several runs, while it changes the source at random.
type copyRunner struct {
	*rowSource
	random *rand.Rand
	watch  stepWatch
	copy   *rowCopy
}

// interruption says how a run stops early. The zero value lets it catch up with the source.
type interruption struct {
	step  int  // the step after which it happens, counted from 1
	crash bool // leave the loop at once, instead of canceling the context
}

// randomInterruption prefers the steps at which the cursor changes its meaning.
func (r *copyRunner) randomInterruption() interruption {
	steps := []int{
		1 + r.random.IntN(3),           // the Reset, or the first rows
		1 + r.random.IntN(50),          // the changes that precede a resumed chunk
		chunkRows + r.random.IntN(3),   // around the end of the first chunk
		1 + r.random.IntN(2*chunkRows), // the first two chunks
		1 + r.random.IntN(rowCount),
	}
	return interruption{step: steps[r.random.IntN(len(steps))], crash: r.random.IntN(3) > 0}
}

// run resumes the watch, until it is interrupted or the copy has caught up.
func (r *copyRunner) run(stop interruption) {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Hour)
	defer cancel()

	applied := 0
	for s, err := range r.watch(ctx, r.db, r.copy.cursor()) {
		if errors.Is(err, context.Canceled) {
			return
		}
		require.NoError(r.t, err)

		r.copy.apply(s)
		applied++
		if s.matches >= r.version {
			r.wantEqual(r.copy)
			return
		}

		if applied == stop.step {
			if stop.crash {
				return
			}
			cancel()
		}
		if r.random.IntN(2*chunkRows) == 0 {
			r.disturbRun()
		}
	}
}

func (r *copyRunner) disturbRun() {
	r.writeRandomly(r.random)
	switch r.random.IntN(10) {
	case 0:
		r.truncateHistory(r.random)
	case 1, 2, 3:
		time.Sleep(viewExpiry)
	}
}

func (r *copyRunner) disturbBetweenRuns() {
	if r.random.IntN(4) > 0 {
		r.writeRandomly(r.random)
	}

	switch r.random.IntN(8) {
	case 0:
		r.truncateHistory(r.random)
	case 1: // the program has not stored its latest cursors
		stored := 1 + r.random.IntN(len(r.copy.cursors))
		r.copy.cursors = r.copy.cursors[:stored]
	}
}

// Insertions push rows that the copy already has out of the first resumed chunk. One of those rows
// is deleted before the snapshot reaches it.
func TestResumedCopyDropsARowOfALaterChunk(t *testing.T) {
	testmode.OnlyFull(t)
	forEachWatch(t, func(t *testing.T, source *rowSource, watch stepWatch) {
		ctx := clustertest.Context(t)
		local := newRowCopy()
		for s, err := range watch(ctx, source.db, "") {
			require.NoError(t, err)
			local.apply(s)
			if len(local.rows) == 1500 {
				break
			}
		}

		insertions := new(leveldb.Batch)
		for i := range chunkRows {
			insertions.Put(fmt.Appendf(rowKey(1100), "/%d", i), nil)
		}
		source.write(insertions)

		for s, err := range watch(ctx, source.db, local.cursor()) {
			require.NoError(t, err)
			local.apply(s)
			if s.matches >= source.version {
				break
			}

			if s.change != nil && bytes.Equal(s.change.Key, rowKey(1100)) {
				source.deleteRow(1200)
				time.Sleep(viewExpiry)
			}
		}
		source.wantEqual(local)
	})
}

// Each run has time for only half of a chunk. It must still finish that chunk, and so advance the
// cursor.
func TestShortRunsFinishTheSnapshot(t *testing.T) {
	const (
		timePerRow = time.Millisecond
		deadline   = chunkRows / 2 * timePerRow
		maxRuns    = rowCount/chunkRows + 2 // the full chunks, the last one, and the progress notification
	)

	forEachWatch(t, func(t *testing.T, source *rowSource, watch stepWatch) {
		local := newRowCopy()
		runUntilDeadline := func() (finished bool) {
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()

			for s, err := range watch(ctx, source.db, local.cursor()) {
				if errors.Is(err, context.DeadlineExceeded) {
					break
				}
				require.NoError(t, err)

				local.apply(s)
				if s.matches >= source.version {
					return true
				}
				time.Sleep(timePerRow)
			}
			return false
		}

		for run := 1; !runUntilDeadline(); run++ {
			if run == maxRuns {
				t.Fatalf("the copy has %d of %d rows after %d runs", len(local.rows), len(source.rows), run)
			}

			source.deleteRow(run*chunkRows - 1) // the last row of the run's chunk
		}
		source.wantEqual(local)
	})
}
