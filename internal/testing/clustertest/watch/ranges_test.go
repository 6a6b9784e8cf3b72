package watch_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// These tests cover watches that resume with other ranges than their cursor has.

// catchUp resumes the copy's watch of the prefixes until its first progress notification outside a
// snapshot. It returns the number of snapshot chunks.
func (r *localCopy) catchUp(t *testing.T, db *skiff.DB, prefixes ...string) (chunks int) {
	t.Helper()
	options := []skiff.WatchOption{skiff.WithResync(), skiff.After(r.cursor)}
	for _, prefix := range prefixes[1:] {
		options = append(options, skiff.AndRange(util.BytesPrefix([]byte(prefix))))
	}

	for commit, err := range db.Watch(clustertest.Context(t), util.BytesPrefix([]byte(prefixes[0])), options...) {
		require.NoError(t, err)
		r.apply(t, commit)
		if !commit.Copy {
			break
		}
		chunks++
	}
	return chunks
}

func TestResyncAfterAChangeOfRanges(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		before, after []string
		wantSnapshot  bool
		wantKeys      int
	}{
		"wider":                 {before: []string{"a/1"}, after: []string{"a/"}, wantSnapshot: true, wantKeys: 2},
		"one more":              {before: []string{"a/"}, after: []string{"a/", "b/"}, wantSnapshot: true, wantKeys: 3},
		"all keys":              {before: []string{"b/"}, after: []string{""}, wantSnapshot: true, wantKeys: 3},
		"the same":              {before: []string{"a/"}, after: []string{"a/"}, wantKeys: 2},
		"in another order":      {before: []string{"a/", "b/"}, after: []string{"b/", "a/"}, wantKeys: 3},
		"one inside of another": {before: []string{"a/"}, after: []string{"a/", "a/1"}, wantKeys: 2},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
				for _, key := range []string{"a/1", "a/2", "b/1"} {
					clustertest.MustPut(t, db, key, "v")
				}
				local := &localCopy{values: map[string]string{}}
				local.catchUp(t, db, test.before...)

				chunks := local.catchUp(t, db, test.after...)
				if gotSnapshot := chunks > 0; gotSnapshot != test.wantSnapshot || len(local.values) != test.wantKeys {
					t.Errorf("got a snapshot: %t, and the copy %v; want %t and %d keys",
						gotSnapshot, local.values, test.wantSnapshot, test.wantKeys)
				}
			})
		})
	}
}

// A snapshot that resumed at its next key would omit a new range before that key.
func TestInterruptedSnapshotRestartsWithOtherRanges(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		want := state{"a/1": "v"}
		for i := range 1500 { // two chunks
			want[fmt.Sprintf("b/%04d", i)] = "v"
		}
		batch := new(leveldb.Batch)
		for key, value := range want {
			batch.Put([]byte(key), []byte(value))
		}
		require.NoError(t, db.Write(batch, nil))

		local := &localCopy{values: map[string]string{}}
		for commit, err := range db.Watch(clustertest.Context(t), util.BytesPrefix([]byte("b/")), skiff.WithResync()) {
			require.NoError(t, err)
			local.apply(t, commit)
			break
		}

		local.catchUp(t, db, "a/", "b/")
		if !maps.Equal(local.values, want) {
			t.Errorf("the copy has %d keys, want %d", len(local.values), len(want))
		}
	})
}

// Programs store cursors, so the hash of the ranges is a stored format. A cursor without that hash,
// as from a snapshot or from 0.19.0, resumes too.
func TestStoredCursorsResume(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "a/1", "v")
		local := &localCopy{values: map[string]string{}}
		local.catchUp(t, db, "a/")

		const wantSuffix = ".777d96bec4f02f80"
		withoutRanges, hasSuffix := strings.CutSuffix(string(local.cursor), wantSuffix)
		if !hasSuffix {
			t.Fatalf("the cursor is %s, want one that ends with %s", local.cursor, wantSuffix)
		}

		local.cursor = skiff.Cursor(withoutRanges)
		if chunks := local.catchUp(t, db, "a/"); chunks > 0 {
			t.Errorf("a cursor without ranges got %d chunks of a snapshot, want none", chunks)
		}

		for commit, err := range db.Watch(clustertest.Context(t), nil, skiff.After(local.cursor)) {
			if err != nil || commit.Version != local.version {
				t.Errorf("without WithResync: got version %d, %v, want %d", commit.Version, err, local.version)
			}
			break
		}
	})
}
