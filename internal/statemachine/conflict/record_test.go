package conflict

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// model is a reference model of a Record: two lists of writes.
type model struct {
	horizon, asked uint64
	older, newer   []write // without duplicates
}

func (m *model) write(key string, index uint64, maxKeys int) {
	if m.asked != 0 && index-m.asked > MaxIdleEntries {
		*m = model{}
	}
	w := write{key, index}
	if m.asked == 0 || index <= m.horizon || slices.Contains(m.newer, w) {
		return
	}
	if n := len(m.newer); n >= maxKeys && m.newer[n-1].index != index {
		if len(m.older) > 0 {
			m.horizon = m.older[len(m.older)-1].index
		}
		m.older, m.newer = m.newer, nil
	}
	m.newer = append(m.newer, w)
	if len(m.newer) > maxKeys && m.newer[len(m.newer)-1-maxKeys].index == index {
		*m = model{horizon: index, asked: m.asked}
	}
}

func (m *model) since(version uint64, start, limit string, index uint64) Answer {
	if m.asked == 0 {
		m.horizon = index
	}
	m.asked = index
	if version < m.horizon {
		return TooOld
	}
	for _, w := range slices.Concat(m.older, m.newer) {
		if w.index > version && w.key >= start && w.key < limit {
			return Changed
		}
	}
	return Unchanged
}

// The record gives the same answers as the model, however often it is saved and loaded.
func TestRecordModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, err := storage.OpenMemory(nil)
		require.NoError(t, err)
		defer store.Close()

		bound := rapid.IntRange(1, 12).Draw(t, "bound")
		load := func() *Record {
			r, err := Load(store)
			require.NoError(t, err)
			r.maxKeys = bound
			r.maxScanned = rapid.IntRange(0, 4).Draw(t, "maxScanned")
			return r
		}

		r, m := load(), &model{}
		key := rapid.SampledFrom([]string{"", "a", "aa", "b", "ba", "c", "d"})
		index := uint64(0)
		for range rapid.IntRange(1, 60).Draw(t, "entries") {
			index += rapid.SampledFrom([]uint64{1, 1, 1, 2, MaxIdleEntries / 2, MaxIdleEntries + 1}).Draw(t, "step")
			for range rapid.IntRange(0, 4).Draw(t, "writes and questions") {
				k := key.Draw(t, "key")
				if rapid.IntRange(0, 2).Draw(t, "write") > 0 {
					r.Write([]byte(k), index)
					m.write(k, index, bound)
					continue
				}

				limit := key.Draw(t, "limit")
				version := index - min(index, rapid.Uint64Range(0, 8).Draw(t, "age"))
				if got, want := r.Since(version, []byte(k), []byte(limit), index), m.since(version, k, limit, index); got != want {
					t.Fatalf("at %d, %q to %q since %d is %d, want %d; model %+v", index, k, limit, version, got, want, m)
				}
			}

			if rapid.Bool().Draw(t, "save") {
				var b storage.Batch
				r.Save(&b)
				require.NoError(t, store.Write(&b))
				if rapid.Bool().Draw(t, "load") {
					r = load()
				}
			}
		}

		var b storage.Batch
		r.Save(&b)
		require.NoError(t, store.Write(&b))

		var stored []write
		err = store.RecentEntries(0, func(index uint64, data []byte) error {
			keys, err := decodeKeys(data)
			for _, key := range keys {
				stored = append(stored, write{key, index})
			}
			return err
		})
		if err != nil || !slices.Equal(stored, slices.Concat(m.older, m.newer)) {
			t.Fatalf("stored is %v, %v, want %+v", stored, err, m)
		}
	})
}

// The size of the record and the time of a query are bounded.
func TestRecordIsBounded(t *testing.T) {
	r := &Record{maxKeys: MaxKeys}
	r.Since(0, nil, nil, 1)
	for i := range uint64(3 * MaxKeys) {
		r.Write(fmt.Appendf(nil, "%09d", i), 2+i/10)
	}
	if n := r.older.keys + r.newer.keys; n < MaxKeys || n > 2*MaxKeys+20 {
		t.Errorf("%d keys, want %d to %d", n, MaxKeys, 2*MaxKeys+20)
	}
	r.Since(r.horizon, nil, nil, MaxKeys)
	if n := len(r.older.list) + len(r.newer.list); n > 0 {
		t.Errorf("the next query compares %d writes again, want 0", n)
	}
	if depth := r.older.tree.depth(); depth > 64 {
		t.Errorf("the tree is %d nodes deep, want at most 64", depth)
	}
	r.Write(make([]byte, MaxBytes+1), 1<<20)
	r.Write([]byte("the same log entry goes on"), 1<<20)
	if len(r.older.entries)+len(r.newer.entries) != 0 || r.horizon != 1<<20 {
		t.Errorf("after a key that is too large: %+v, want no entries and the horizon %d", r, 1<<20)
	}
}

func (n *node) depth() int {
	if n == nil {
		return 0
	}
	return 1 + max(n.left.depth(), n.right.depth())
}

func FuzzDecodeKeys(f *testing.F) {
	f.Add(encodeKeys([]string{"", "a", "bc"}))
	f.Fuzz(func(t *testing.T, data []byte) {
		keys, err := decodeKeys(data)
		if err != nil {
			if !errors.Is(err, storage.ErrCorrupt) {
				t.Error(err)
			}
			return
		}
		again, err := decodeKeys(encodeKeys(keys))
		if err != nil || !slices.Equal(again, keys) {
			t.Errorf("%q became %q, %v", keys, again, err)
		}
	})
}

func BenchmarkWrite(b *testing.B) {
	r := &Record{maxKeys: MaxKeys}
	r.Since(0, nil, nil, 1)
	keys := make([][]byte, 1<<18)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key-%012d", i*7919%len(keys))
	}
	for i := 0; b.Loop(); i++ {
		r.Write(keys[i%len(keys)], uint64(i/10+2))
	}
}

// A transaction can have thousands of ranges, and the state machine waits for all its queries.
func TestManyRangesDoNotCompareEachWrite(t *testing.T) {
	r := &Record{maxKeys: MaxKeys, maxScanned: maxScanned}
	r.Since(0, nil, nil, 1)
	for i := range uint64(maxScanned / 2) {
		r.Write([]byte("k"), 2+i)
	}
	for range 3 {
		r.Since(1, []byte("a"), []byte("b"), maxScanned)
	}
	if n := len(r.newer.list); n > 0 {
		t.Errorf("the next query compares %d writes again, want 0", n)
	}
}

// Each iteration applies 100 writes, and then a transaction with that many ranges.
func BenchmarkQueries(b *testing.B) {
	type record interface {
		Write(key []byte, index uint64)
		Since(version uint64, start, limit []byte, index uint64) Answer
	}

	for _, ranges := range []int{1, 5000} {
		for name, r := range map[string]record{
			"current":  &Record{maxKeys: MaxKeys, maxScanned: maxScanned},
			"released": &releasedRecord{maxKeys: MaxKeys},
		} {
			b.Run(fmt.Sprintf("%d ranges/%s", ranges, name), func(b *testing.B) {
				var key []byte
				for index := uint64(1); b.Loop(); index += 101 {
					for i := range uint64(100) {
						key = fmt.Appendf(key[:0], "%06d/written", (index+i)*7919%100_000)
						r.Write(key, index+i)
					}
					for i := range ranges {
						key = fmt.Appendf(key[:0], "%06d/read", i*19)
						r.Since(index-1, key[:len(key)-1], key, index+100)
					}
				}
			})
		}
	}
}

// BenchmarkMemory reports the heap of a full record, before and after a query has moved it into trees.
func BenchmarkMemory(b *testing.B) {
	heap := func() float64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / 1e6
	}

	for _, keySize := range []int{16, 256} {
		b.Run(fmt.Sprint("keys of ", keySize), func(b *testing.B) {
			for b.Loop() {
				before := heap()
				r := &Record{maxKeys: MaxKeys, maxScanned: maxScanned}
				r.Since(0, nil, nil, 1)
				for i := range uint64(2 * MaxKeys) {
					r.Write(fmt.Appendf(nil, "%0*d", keySize, i), 2+i)
				}
				b.ReportMetric(heap()-before, "MB-listed")

				r.Since(r.horizon, nil, nil, 2+2*MaxKeys)
				b.ReportMetric(heap()-before, "MB-queried")
				runtime.KeepAlive(r)
			}
		})
	}
}
