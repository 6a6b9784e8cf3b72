package data_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/memdb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// largeText returns a value that the leader compresses.
func largeText(word string) []byte { return bytes.Repeat([]byte(word+" "), 40_000/len(word)) }

func TestAllReadersSeeThePlainValue(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		ctx := t.Context()
		want := func(reader string, got, want []byte) {
			t.Helper()
			if !bytes.Equal(got, want) {
				t.Errorf("%s: got %d bytes %.20q, want %d bytes %.20q", reader, len(got), got, len(want), want)
			}
		}
		require.NoError(t, db.Cluster().KeepPrevious(ctx, []byte("a")))
		first, err := db.PutIfAbsent(ctx, []byte("a"), largeText("first"))
		require.NoError(t, err)

		// One batch has all kinds of values, and overwrites one of its own.
		noise := payload.Incompressible(40_000)
		values := map[string][]byte{"a": largeText("third"), "b": noise, "c": []byte("small"), "d": largeText("d")}
		batch := new(leveldb.Batch)
		batch.Put([]byte("a"), largeText("second"))
		plain := memdb.New(comparer.DefaultComparer, 0)
		for _, key := range []string{"a", "b", "c", "d"} {
			batch.Put([]byte(key), values[key])
			require.NoError(t, plain.Put([]byte(key), values[key]))
		}
		_, err = db.WithTTL(time.Hour).WriteIf(ctx, batch, skiff.IfValue([]byte("a"), largeText("first")))
		require.NoError(t, err)
		if got := clustertest.CompressedKeys(t, db); got != "a d" {
			t.Fatalf("compressed keys: %q, want a and d", got)
		}

		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		it := db.NewIterator(nil, nil)
		defer it.Release()
		for ok := it.Last(); ok; ok = it.Prev() {
			key := it.Key()
			want("iterator", it.Value(), values[string(key)])
			want("iterator, again", it.Value(), values[string(key)])
			for _, r := range []clustertest.LevelReader{db, db, snapshot} {
				got, err := r.Get(key, nil)
				require.NoError(t, err)
				want(fmt.Sprintf("%T", r), got, values[string(key)])
				clear(got) // the caller owns it
			}
		}
		require.NoError(t, it.Error())

		got, err := snapshot.HashRange(ctx, util.Range{}, 0, 1<<30)
		require.NoError(t, err)
		ofPlain, err := skiff.HashPairs(plain.NewIterator(nil), 0, 1<<30)
		require.NoError(t, err)
		want("range hash", got.Sum[:], ofPlain.Sum[:])

		for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte("a")), skiff.AfterVersion(first), skiff.WithPrevious()) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				want("watch", commit.Changes[1].Value, largeText("third"))
				want("previous value in the store", commit.Changes[0].Previous, largeText("first"))
				want("previous value in the batch", commit.Changes[1].Previous, largeText("second"))
				break
			}
		}

		if _, err := db.WriteIf(ctx, batch, skiff.IfValue([]byte("a"), largeText("first"))); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("IfValue of an overwritten value: %v", err)
		}
		key, err := db.Append(ctx, []byte("e"), largeText("appended"))
		require.NoError(t, err)
		clustertest.WantValue(t, db, string(key), string(largeText("appended")))
		c.WantSameState()
	})
}

// The state machine compares a row with the digest in its declaration.
func TestCompressedRowsAreIndexed(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, db := t.Context(), skifftest.New(t, 3).Client()
		rows, calls := table.New[string, []string](db, "t/"), 0
		index, err := table.OpenIndex(ctx, rows, "first", func(_ string, row []string) []string {
			calls++
			return row[:1]
		})
		require.NoError(t, err)
		require.NoError(t, rows.Put(ctx, "k", []string{"x", string(largeText("row"))}))

		calls = 0 // a reader evaluates the rows that are not indexed
		n, err := index.Count(ctx, table.Equal("x"))
		if keys := clustertest.CompressedKeys(t, db); n != 1 || err != nil || calls != 0 || keys == "" {
			t.Errorf("%d rows, %v, after %d evaluations; compressed keys: %q", n, err, calls, keys)
		}
	})
}

func TestStateOptionsTurnCompressionOff(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.StateOptions = &opt.Options{Compression: opt.NoCompression}
		})).Client()
		time.Sleep(time.Minute) // the leader raises the level

		require.NoError(t, db.Put([]byte("k"), largeText("plain"), nil))
		if got := clustertest.CompressedKeys(t, db); got != "" {
			t.Errorf("got the compressed keys %q, want none", got)
		}
	})
}
