package txn

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// keySpace is small, and has many keys that directly follow each other.
var keySpace = []string{
	"", "\x00", "\x00\x00", "\x00a", "a", "a\x00", "a\x00\x00", "aa", "aa\x00", "ab", "b", "b\x00", "ba", "bb", "bb\x00",
}

func drawKey(t *rapid.T, label string) string { return rapid.SampledFrom(keySpace).Draw(t, label) }

func drawRange(t *rapid.T) *util.Range {
	r := &util.Range{}
	switch rapid.IntRange(0, 4).Draw(t, "shape") {
	case 0:
		return nil
	case 1, 2, 3:
		r.Limit = []byte(drawKey(t, "limit"))
	}
	r.Start = []byte(drawKey(t, "start"))
	return r
}

// change makes a write that changes something, and returns its key.
func (s *solo) change(t *rapid.T) string {
	key := drawKey(t, "changed key")
	exists, err := s.store.Has(named(key), nil)
	require.NoError(t, err)
	op := putOp(key, "new")
	if exists && rapid.Bool().Draw(t, "delete") {
		op = deleteOp(key)
	}
	s.apply(t, op)
	return key
}

// A transaction makes random reads, and then a key changes. That is a conflict if and only if a
// read would have returned the changed key, had it existed.
func TestConflictIffReadSetChanged(t *testing.T) {
	testmode.OnlyFull(t)
	rapid.Check(t, func(rt *rapid.T) {
		s := newSolo(t)
		defer s.store.Close()
		var state []string
		for _, key := range keySpace {
			if rapid.Bool().Draw(rt, "there") {
				s.apply(rt, putOp(key, "old"))
				state = append(state, key)
			}
		}

		tr := s.begin(rt)
		defer tr.Discard()
		seen := map[string]bool{}
		for range rapid.IntRange(0, 4).Draw(rt, "reads") {
			if rapid.Bool().Draw(rt, "one key") {
				key := drawKey(rt, "key")
				if _, err := tr.get(key); err != leveldb.ErrNotFound {
					require.NoError(rt, err)
				}
				seen[key] = true
				continue
			}
			walk(rt, tr, state, seen)
		}
		if !s.holds(rt, tr) {
			rt.Fatal("a conflict without a change")
		}

		// A node accepts every read set that the transaction accepts.
		if cost := session.ReadCost(tr.reads.conditions(1)); cost > tr.reads.size {
			rt.Fatalf("a read set of %d bytes costs a node %d, want at most its size", tr.reads.size, cost)
		}

		changed := s.change(rt)
		if s.holds(rt, tr) == seen[changed] {
			rt.Fatalf("%q changed, seen were %v: conflict %v", changed, seen, !seen[changed])
		}

		// Reading the ranges again gives the same answer.
		conditions, err := tr.revalidateRanges(t.Context())
		if err == nil {
			err = s.Propose(t.Context(), command.Write{Conditions: conditions})
		}
		if (err == nil) == seen[changed] {
			rt.Fatalf("%q changed, seen were %v: after revalidation, got %v", changed, seen, err)
		}
	})
}

// walk moves an iterator and its model.
func walk(t *rapid.T, tr userTransaction, state []string, seen map[string]bool) {
	slice := drawRange(t)
	it := tr.iterator(slice)
	defer it.Release()
	inside := func(key string) bool {
		return slice == nil || key >= string(slice.Start) && (slice.Limit == nil || key < string(slice.Limit))
	}
	filter := func(keys []string) []string {
		return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !inside(key) })
	}
	m := &walkModel{keys: filter(state), space: filter(keySpace), at: -1, seen: seen}
	for range rapid.IntRange(0, 6).Draw(t, "moves") {
		switch name := rapid.SampledFrom([]string{"First", "Last", "Seek", "Next", "Next", "Prev", "Prev"}).Draw(t, "move"); name {
		case "First":
			it.First()
			m.first()
		case "Last":
			it.Last()
			m.last()
		case "Seek":
			key := drawKey(t, "to")
			it.Seek([]byte(key))
			m.seek(key)
		case "Next":
			it.Next()
			m.next()
		case "Prev":
			it.Prev()
			m.prev()
		}
		require.NoError(t, it.Error())
		want := m.key(m.at)
		if it.Valid() != (want != nil) || want != nil && string(it.Key()) != *want {
			t.Fatalf("the iterator is at %q (valid: %v), want position %d of %q", it.Key(), it.Valid(), m.at, m.keys)
		}
	}
}

// walkModel is an iterator that records each key that a move would have returned, had it existed.
type walkModel struct {
	keys  []string // keys that exist
	space []string // keys that could exist
	at    int      // index in keys; -1 is before the first key, len(keys) after the last
	seen  map[string]bool
}

// key returns the key at i, nil for the end of the range.
func (m *walkModel) key(i int) *string {
	if i < 0 || i >= len(m.keys) {
		return nil
	}
	return &m.keys[i]
}

func (m *walkModel) sees(from, to *string) {
	for _, key := range m.space {
		if (from == nil || key >= *from) && (to == nil || key <= *to) {
			m.seen[key] = true
		}
	}
}

func (m *walkModel) first() {
	m.at = 0
	m.sees(nil, m.key(m.at))
}

func (m *walkModel) last() {
	m.at = len(m.keys) - 1
	m.sees(m.key(m.at), nil)
}

func (m *walkModel) seek(key string) {
	m.at, _ = slices.BinarySearch(m.keys, key)
	m.sees(&key, m.key(m.at))
}

func (m *walkModel) next() {
	switch m.at {
	case len(m.keys):
	case -1:
		m.first()
	default:
		m.at++
		m.sees(m.key(m.at-1), m.key(m.at))
	}
}

func (m *walkModel) prev() {
	switch m.at {
	case -1:
	case len(m.keys):
		m.last()
	default:
		m.at--
		m.sees(m.key(m.at), m.key(m.at+1))
	}
}

// If a transaction can still commit after a concurrent change, running it after that change would
// have read the same data.
func TestCommittedTransactionsAreSerializable(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newSolo(t)
		defer s.store.Close()
		for _, key := range rapid.SliceOf(rapid.SampledFrom(keySpace)).Draw(rt, "state") {
			s.apply(rt, putOp(key, "old"))
		}
		program := rapid.SliceOfN(rapid.Custom(drawStep), 1, 12).Draw(rt, "program")
		before := s.begin(rt)
		defer before.Discard()
		read := perform(before, program)
		s.change(rt)
		after := s.begin(rt)
		defer after.Discard()
		if again := perform(after, program); s.holds(rt, before) && again != read {
			rt.Fatalf("read before the change: %s\nread after it:         %s", read, again)
		}
	})
}

// step is an operation in a transaction. All moves are of one iterator.
type step struct {
	do    string
	key   string
	slice *util.Range
}

func drawStep(t *rapid.T) step {
	do := rapid.SampledFrom([]string{"Get", "Put", "Delete", "NewIterator", "First", "Last", "Seek", "Next", "Next", "Prev", "Prev"})
	return step{do.Draw(t, "do"), drawKey(t, "key"), drawRange(t)}
}

// perform runs the steps and returns what they read.
func perform(tr userTransaction, program []step) string {
	var read strings.Builder
	it := tr.iterator(nil)
	defer func() { it.Release() }()
	moves := map[string]func(iterator.Iterator) bool{
		"First": iterator.Iterator.First, "Last": iterator.Iterator.Last,
		"Next": iterator.Iterator.Next, "Prev": iterator.Iterator.Prev,
	}
	for _, s := range program {
		switch s.do {
		case "Get":
			value, err := tr.get(s.key)
			fmt.Fprintf(&read, "%q=%q, %v; ", s.key, value, err)
		case "Put":
			_ = tr.Write(putOp(s.key, "own")) // nothing is too large
		case "Delete":
			_ = tr.Write(deleteOp(s.key))
		case "NewIterator":
			it.Release()
			it = tr.iterator(s.slice)
		case "Seek":
			ok := it.Seek([]byte(s.key))
			fmt.Fprintf(&read, "Seek %q: %v, %q=%q; ", s.key, ok, it.Key(), it.Value())
		default:
			ok := moves[s.do](it)
			fmt.Fprintf(&read, "%s: %v, %q=%q; ", s.do, ok, it.Key(), it.Value())
		}
	}
	return read.String()
}

// Beyond the size limit, nothing more is recorded, and earlier records are dropped.
func TestReadSetIsBounded(t *testing.T) {
	one, two := len("key 1")+session.ReadOverhead, len("ab")+2*session.ReadOverhead
	r := readSet{limit: one + two}
	r.addKey("key 1", 1)
	r.addKey("key 1", 1) // counts once
	r.addInterval(interval{lo: "a", hi: "b"})
	r.addInterval(interval{lo: "a", hi: "b"})
	r.addInterval(interval{lo: "b", hi: "a"}) // is empty

	if r.tooLarge() || r.size != r.limit {
		t.Errorf("got the size %d (too large: %t), want exactly the limit of %d", r.size, r.tooLarge(), r.limit)
	}
	if got := len(r.conditions(1)); got != 2 {
		t.Errorf("got %d conditions, want 2: one key and one interval", got)
	}

	for name, more := range map[string]func(*readSet){
		"a key":        func(r *readSet) { r.addKey("", 1) },
		"a range":      func(r *readSet) { r.addInterval(interval{lo: "x", hi: "y"}) },
		"a longer end": func(r *readSet) { r.addInterval(interval{lo: "a", hi: "bb"}) },
	} {
		r := r
		more(&r)
		r.addKey("key 2", 1)
		r.addInterval(interval{lo: "", hi: "z"})
		if !r.tooLarge() || r.versions != nil || r.intervals != nil {
			t.Errorf("after %s more: got %+v, want a read set that is too large and cleared", name, r)
		}
	}
}

// Intervals that touch are merged, so that a scan's intervals cost only the two bounds of its
// range.
func TestIntervalsMerge(t *testing.T) {
	for _, test := range []struct {
		name string
		add  []interval
		want []interval
	}{
		{"apart", []interval{{lo: "c", hi: "d"}, {lo: "a", hi: "b"}}, []interval{{lo: "a", hi: "b"}, {lo: "c", hi: "d"}}},
		{"touching", []interval{{lo: "b", hi: "c"}, {lo: "a", hi: "b"}}, []interval{{lo: "a", hi: "c"}}},
		{"overlapping", []interval{{lo: "a", hi: "c"}, {lo: "b", hi: "d"}}, []interval{{lo: "a", hi: "d"}}},
		{"inside", []interval{{lo: "a", hi: "d"}, {lo: "b", hi: "c"}}, []interval{{lo: "a", hi: "d"}}},
		{"around two", []interval{{lo: "b", hi: "c"}, {lo: "d", hi: "e"}, {lo: "a", hi: "f"}}, []interval{{lo: "a", hi: "f"}}},
		{"between two", []interval{{lo: "a", hi: "b"}, {lo: "c", hi: "d"}, {lo: "b", hi: "c"}}, []interval{{lo: "a", hi: "d"}}},
		{"empty", []interval{{lo: "b", hi: "b"}, {lo: "b", hi: "a"}}, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := readSet{limit: math.MaxInt}
			for _, n := range test.add {
				r.addInterval(n)
			}
			if !slices.Equal(r.intervals, test.want) {
				t.Errorf("got %+v, want %+v", r.intervals, test.want)
			}
		})
	}
}
