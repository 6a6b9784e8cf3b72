package txn

import (
	"maps"
	"slices"
	"sort"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// iteratorModel is the model of an iterator: a copy of the data that the transaction saw when the
// iterator was opened. at is the index in keys, from -1 to len(keys).
type iteratorModel struct {
	iterator.Iterator // the transaction's iterator under test
	values            map[string]string
	keys              []string
	at                int
}

func copyOf(it iterator.Iterator, state map[string]string, r *util.Range) *iteratorModel {
	values := maps.Clone(state)
	maps.DeleteFunc(values, func(key, _ string) bool {
		return r != nil && (key < string(r.Start) || r.Limit != nil && key >= string(r.Limit))
	})
	return &iteratorModel{Iterator: it, values: values, keys: slices.Sorted(maps.Keys(values)), at: -1}
}

// wantAt moves the model to index at, and fails unless the iterator is at the same position.
func (c *iteratorModel) wantAt(t *rapid.T, at int, moved bool) {
	c.at = min(max(at, -1), len(c.keys))
	valid := c.at >= 0 && c.at < len(c.keys)
	if moved != valid || c.Valid() != valid || c.Error() != nil {
		t.Fatalf("moved %v, valid %v, error %v; want position %d of %q", moved, c.Valid(), c.Error(), c.at, c.keys)
	}
	if valid && (string(c.Key()) != c.keys[c.at] || string(c.Value()) != c.values[c.keys[c.at]]) {
		t.Fatalf("at %q = %q, want %q = %q", c.Key(), c.Value(), c.keys[c.at], c.values[c.keys[c.at]])
	}
}

// An iterator shows the data that the transaction saw when the iterator was opened, regardless of
// later writes by this or other transactions.
func TestIteratorsIgnoreLaterWrites(t *testing.T) {
	testmode.OnlyFull(t)
	rapid.Check(t, func(rt *rapid.T) {
		s := newSolo(t)
		defer s.store.Close()
		state := map[string]string{}
		for _, key := range keySpace {
			if rapid.Bool().Draw(rt, "there") {
				s.apply(rt, putOp(key, "old"))
				state[key] = "old"
			}
		}

		tr := s.begin(rt)
		defer tr.Discard()
		var open []*iteratorModel
		defer func() {
			for _, it := range open {
				it.Release()
			}
		}()
		iterate := func(t *rapid.T) {
			r := drawRange(t)
			open = append(open, copyOf(tr.iterator(r), state, r))
		}
		iterate(rt)

		on := func(move func(*rapid.T, *iteratorModel)) func(*rapid.T) {
			return func(t *rapid.T) { move(t, rapid.SampledFrom(open).Draw(t, "iterator")) }
		}

		rt.Repeat(map[string]func(*rapid.T){
			"open": iterate,
			"put": func(t *rapid.T) {
				key, value := drawKey(t, "key"), rapid.StringN(0, 2, -1).Draw(t, "value")
				require.NoError(t, tr.Write(putOp(key, value)))
				state[key] = value
			},
			"delete": func(t *rapid.T) {
				key := drawKey(t, "key")
				require.NoError(t, tr.Write(deleteOp(key)))
				delete(state, key)
			},
			"others": func(t *rapid.T) { s.change(t) },
			"first":  on(func(t *rapid.T, it *iteratorModel) { it.wantAt(t, 0, it.First()) }),
			"last":   on(func(t *rapid.T, it *iteratorModel) { it.wantAt(t, len(it.keys)-1, it.Last()) }),
			"next":   on(func(t *rapid.T, it *iteratorModel) { it.wantAt(t, it.at+1, it.Next()) }),
			"prev":   on(func(t *rapid.T, it *iteratorModel) { it.wantAt(t, it.at-1, it.Prev()) }),
			"seek": on(func(t *rapid.T, it *iteratorModel) {
				key := drawKey(t, "to")
				it.wantAt(t, sort.SearchStrings(it.keys, key), it.Seek([]byte(key)))
			}),
		})
	})
}
