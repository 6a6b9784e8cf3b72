package watch_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests cover watches that resync after a gap in the history.

// shortHistory makes nodes retain little history.
func shortHistory(o *skiff.Options) {
	o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs, o.ViewTimeout = 20, 100*time.Millisecond, 10, 30*time.Second
}

// localCopy is the local copy that a program builds from a watch, as in the example of WithResync.
type localCopy struct {
	values  map[string]string
	cursor  skiff.Cursor
	version uint64 // version of the last commit
	changed uint64 // version of the last commit with changes, excluding initial snapshots
}

func (r *localCopy) apply(t *testing.T, c skiff.Commit) {
	if c.Version < r.version || c.Covers == nil && len(c.Changes) > 0 && c.Version <= r.changed {
		t.Errorf("version %d comes after %d, and after changes at %d", c.Version, r.version, r.changed)
	}
	r.version = c.Version
	if c.Covers == nil && len(c.Changes) > 0 {
		r.changed = c.Version
	}
	if c.Covers != nil {
		maps.DeleteFunc(r.values, func(key, _ string) bool { return has(c.Covers, key) })
	}
	for _, ch := range c.Changes {
		if ch.Deleted {
			delete(r.values, string(ch.Key))
		} else {
			r.values[string(ch.Key)] = string(ch.Value)
		}
	}
	r.cursor = c.Cursor
}

func has(r *util.Range, key string) bool {
	return key >= string(r.Start) && (r.Limit == nil || key < string(r.Limit))
}

// history writes keys under several prefixes, and records all writes.
type history struct {
	*rand.Rand
	db     *skiff.DB
	writes []write
}

type write struct {
	version uint64
	batch   *leveldb.Batch
}

func (h *history) write(ctx context.Context, fill func(b *leveldb.Batch)) error {
	b := new(leveldb.Batch)
	fill(b)
	version, err := h.db.WriteIf(ctx, b)
	h.writes = append(h.writes, write{version, b})
	return err
}

// run puts and deletes keys, sometimes in bursts, until stop is closed.
func (h *history) run(ctx context.Context, stop <-chan struct{}) (err error) {
	for err == nil {
		select {
		case <-stop:
			return nil
		case <-time.After(time.Duration(h.IntN(2000)) * time.Millisecond):
		}
		for range []int{1, 1, 1, 1, 1, 1, 1, 30}[h.IntN(8)] {
			err = errors.Join(err, h.write(ctx, func(b *leveldb.Batch) {
				key := fmt.Appendf(nil, "%c/%04d", 'a'+h.IntN(26), h.IntN(10))
				b.Put(key, fmt.Append(nil, len(h.writes)))
				if h.IntN(3) == 0 {
					b.Delete(key)
				}
			}))
		}
	}
	return err
}

// state is a map that batches can be replayed into.
type state map[string]string

func (s state) Put(key, value []byte) { s[string(key)] = string(value) }
func (s state) Delete(key []byte)     { delete(s, string(key)) }

// at returns the content of the ranges at a version.
func (h *history) at(version uint64, ranges []*util.Range) state {
	s := state{}
	for _, w := range h.writes {
		if w.version <= version {
			_ = w.batch.Replay(s) // cannot fail
		}
	}
	maps.DeleteFunc(s, func(key, _ string) bool {
		return !slices.ContainsFunc(ranges, func(r *util.Range) bool { return has(r, key) })
	})
	return s
}

// At each commit outside an initial snapshot, the program's copy equals the cluster's content at
// that version. That holds while the program is slow or restarts from its cursor, while the log is
// truncated, and while nodes are killed.
func TestResyncUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	cases := 1
	if testmode.Deep() {
		cases = 20
	}
	seed := clustertest.Seed(t)
	for i := range cases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) { testResync(t, seed+uint64(i)) })
		})
	}
}

func testResync(t *testing.T, seed uint64) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	c := clustertest.New(t, 3, shortHistory)
	h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), db: clustertest.DialFrom(t, c, c.Addrs...)}
	require.NoError(t, h.write(ctx, func(b *leveldb.Batch) {
		for i := range 1100 { // more than one chunk
			b.Put(fmt.Appendf(nil, "m/%04d", i), []byte("old"))
		}
	}))
	stop, written := make(chan struct{}), make(chan error, 1)
	go func() { written <- h.run(ctx, stop) }()

	type seen struct {
		version uint64
		values  map[string]string
	}
	var all []seen
	var ranges []*util.Range // every other letter
	for c := byte('a'); c <= 'z'; c += 2 {
		ranges = append(ranges, util.BytesPrefix([]byte{c}))
	}
	program := &localCopy{values: map[string]string{"a/gone": "", "y/gone": ""}}
	mishaps := &disturbances{rand.New(rand.NewPCG(seed, 1)), c, -1}
	client, last := clustertest.DialFrom(t, c, c.Addrs...), uint64(math.MaxUint64)

	for commits, done := 0, false; !done; {
		db := client
		if i := mishaps.IntN(4); i < 3 && i != mishaps.down {
			db = c.Node(i).DB()
		}
		options := []skiff.WatchOption{skiff.After(program.cursor), skiff.WithResync(), skiff.ProgressEvery(time.Second)}
		for _, r := range ranges[1:] {
			options = append(options, skiff.AndRange(r))
		}

		for commit, err := range db.Watch(ctx, ranges[0], options...) {
			if err != nil && db != client {
				break // its node was killed
			}
			require.NoError(t, err)
			program.apply(t, commit)
			if !commit.Copy {
				all = append(all, seen{commit.Version, maps.Clone(program.values)})
			}

			if commits++; commits == 100 {
				close(stop)
				require.NoError(t, <-written)
				last = h.writes[len(h.writes)-1].version
			}
			if done = !commit.Copy && commit.Version >= last; done || commits < 100 && mishaps.next() {
				break
			}
		}
	}

	for i, s := range all {
		if want := h.at(s.version, ranges); !maps.Equal(s.values, want) {
			t.Fatalf("seed %d, commit %d: %d keys at version %d, want %d: %s",
				seed, i, len(s.values), s.version, len(want), difference(s.values, want))
		}
	}
}

// disturbances injects random disturbances between two commits of a watch.
type disturbances struct {
	*rand.Rand
	c    *clustertest.Cluster
	down int // the killed node, or -1
}

// next injects a random disturbance, or none. It reports whether the program should restart its
// watch.
func (m *disturbances) next() (stop bool) {
	switch m.IntN(20) {
	case 0, 1:
		time.Sleep(time.Duration(m.IntN(20)) * time.Second) // can exceed the time that an initial snapshot keeps one view
	case 2:
		if m.down >= 0 {
			m.c.Start(m.down)
			m.c.WaitReady()
			m.down = -1
		} else {
			m.down = m.IntN(3)
			m.c.StopAbruptly(m.down)
		}
	case 3:
		return true
	}
	return false
}

func difference(got, want map[string]string) string {
	var keys []string
	for key := range maps.Keys(got) {
		if value, exists := want[key]; !exists || value != got[key] {
			keys = append(keys, fmt.Sprintf("%s is %q", key, got[key]))
		}
	}
	for key := range maps.Keys(want) {
		if _, exists := got[key]; !exists {
			keys = append(keys, key+" is missing")
		}
	}
	slices.Sort(keys)
	return strings.Join(keys[:min(len(keys), 5)], ", ")
}

// An initial snapshot returns keys in order, and its chunks cover each watched range completely,
// even an empty range. A chunk's cursor resumes at the next chunk.
func TestResyncCoversRanges(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, shortHistory)
		db := c.Node(0).DB()
		batch := new(leveldb.Batch)
		for i := range 1500 {
			batch.Put(fmt.Appendf(nil, "b/%04d", i), nil)
		}
		batch.Put([]byte("\xff"), nil)
		require.NoError(t, db.Write(batch, nil))

		want := []string{`"a/" to "a0": 0`, `"b/" to "b/0999\x00": 1000`, `"b/0999\x00" to "b0": 500`, `"\xff" to "": 1`}
		options := []skiff.WatchOption{skiff.WithResync()}
		for _, prefix := range []string{"b/", "a/", "b/1"} { // in any order
			options = append(options, skiff.AndRange(util.BytesPrefix([]byte(prefix))))
		}
		var cursors []skiff.Cursor
		parts := func(after skiff.Cursor) (parts []string) {
			for commit, err := range db.Watch(clustertest.Context(t), &util.Range{Start: []byte("\xff")},
				append(options, skiff.After(after))...) {
				require.NoError(t, err)
				if !commit.Copy {
					break
				}
				parts = append(parts, fmt.Sprintf("%q to %q: %d", commit.Covers.Start, commit.Covers.Limit, len(commit.Changes)))
				cursors = append(cursors, commit.Cursor)
			}
			return parts
		}

		if got := parts(""); !slices.Equal(got, want) {
			t.Fatalf("the parts are %s, want %s", got, want)
		}

		for i, cursor := range cursors[:len(want)] {
			if got := parts(cursor); !slices.Equal(got, want[i+1:]) {
				t.Errorf("after part %d come %s, want %s", i, got, want[i+1:])
			}
		}

		for _, err := range db.Watch(clustertest.Context(t), nil, skiff.After(cursors[0])) {
			if !errors.Is(err, skiff.ErrCursor) || !strings.Contains(err.Error(), "WithResync") {
				t.Errorf("without the option, the cursor of a part: got %v, want ErrCursor with 'WithResync'", err)
			}
			break
		}

		for range 100 {
			require.NoError(t, db.Put([]byte("other"), bytes.Repeat([]byte("x"), 10), nil))
		}
		time.Sleep(time.Second) // lets the node take a snapshot
		for i, cursor := range append(cursors[:len(want)-1], "x", "00:1") {
			if got := parts(cursor); !slices.Equal(got, want) {
				t.Errorf("after a gap, cursor %d gets %s, want %s", i, got, want)
			}
		}
	})
}
