package overlay_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/overlay"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// tb is *testing.T or *rapid.T.
type tb interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}

func openDB(t tb) *leveldb.DB {
	t.Helper()
	db, err := leveldb.Open(storage.NewMemStorage(), nil)
	require.NoError(t, err)
	return db
}

// keyGen draws from few keys, so that base, overlay and ranges overlap.
func keyGen() *rapid.Generator[[]byte] {
	return rapid.Custom(func(t *rapid.T) []byte {
		return []byte(rapid.StringOfN(rapid.RuneFrom([]rune("ab\x00")), 0, 3, -1).Draw(t, "key"))
	})
}

func rangeGen() *rapid.Generator[*util.Range] {
	return rapid.Custom(func(t *rapid.T) *util.Range {
		end := rapid.OneOf(rapid.Just([]byte(nil)), rapid.Just([]byte{}), keyGen(), keyGen())
		if rapid.IntRange(0, 4).Draw(t, "shape") == 0 {
			return nil
		}
		return &util.Range{Start: end.Draw(t, "start"), Limit: end.Draw(t, "limit")}
	})
}

// op is one put or delete.
type op struct {
	delete     bool
	key, value []byte
}

func opGen() *rapid.Generator[op] {
	return rapid.Custom(func(t *rapid.T) op {
		return op{
			delete: rapid.Bool().Draw(t, "delete"),
			key:    keyGen().Draw(t, "key"),
			value:  rapid.SliceOfN(rapid.Byte(), 0, 2).Draw(t, "value"),
		}
	})
}

func apply(t tb, db *leveldb.DB, ops []op) {
	t.Helper()
	for _, o := range ops {
		err := db.Put(o.key, o.value, nil)
		if o.delete {
			err = db.Delete(o.key, nil)
		}
		require.NoError(t, err)
	}
}

func record(o *overlay.Overlay, ops []op) {
	for _, op := range ops {
		if op.delete {
			o.Delete(op.key)
		} else {
			o.Put(op.key, op.value)
		}
	}
}

// compareIterators fails unless both are at the same position.
func compareIterators(t tb, got, want iterator.Iterator) {
	t.Helper()
	if got.Valid() != want.Valid() || !bytes.Equal(got.Key(), want.Key()) || !bytes.Equal(got.Value(), want.Value()) ||
		got.Error() != want.Error() {
		t.Fatalf("stands on %q = %q (valid %v, error %v), goleveldb on %q = %q (valid %v, error %v)",
			got.Key(), got.Value(), got.Valid(), got.Error(), want.Key(), want.Value(), want.Valid(), want.Error())
	}
	if (got.Key() == nil) != (want.Key() == nil) {
		t.Fatalf("key %#v, goleveldb's %#v", got.Key(), want.Key())
	}
}

// For every iterator move, a database with an overlay behaves like a goleveldb database to which
// the overlay's writes were applied. That includes iterators that were opened before later writes,
// since goleveldb's iterators are snapshots.
func TestIteratorModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base, model := openDB(t), openDB(t)
		defer base.Close()
		defer model.Close()

		before := rapid.SliceOfN(opGen(), 0, 20).Draw(t, "base")
		o := overlay.New()
		apply(t, base, before)
		apply(t, model, before)

		write := func(t *rapid.T) {
			pending := rapid.SliceOfN(opGen(), 0, 20).Draw(t, "overlay")
			record(o, pending)
			apply(t, model, pending)
		}
		write(t)

		type pair struct{ got, want iterator.Iterator }
		var open []pair
		defer func() {
			for _, p := range open {
				p.got.Release()
				p.want.Release()
			}
		}()
		iterate := func(t *rapid.T) {
			slice := rangeGen().Draw(t, "range")
			p := pair{o.NewIterator(base.NewIterator(slice, nil), slice), model.NewIterator(slice, nil)}
			open = append(open, p)
			compareIterators(t, p.got, p.want)
		}
		iterate(t)

		move := func(name string, to func(iterator.Iterator) bool) func(*rapid.T) {
			return func(t *rapid.T) {
				p := rapid.SampledFrom(open).Draw(t, "iterator")
				if g, w := to(p.got), to(p.want); g != w {
					t.Fatalf("%s gives %v, goleveldb's %v", name, g, w)
				}
			}
		}

		t.Repeat(map[string]func(*rapid.T){
			"write": write,
			"open":  iterate,
			"first": move("First", iterator.Iterator.First),
			"last":  move("Last", iterator.Iterator.Last),
			"next":  move("Next", iterator.Iterator.Next),
			"next2": move("Next", iterator.Iterator.Next), // makes steps more likely than First and Last
			"prev":  move("Prev", iterator.Iterator.Prev),
			"prev2": move("Prev", iterator.Iterator.Prev),
			"seek": func(t *rapid.T) {
				key := keyGen().Draw(t, "to")
				move("Seek", func(it iterator.Iterator) bool { return it.Seek(key) })(t)
			},
			"": func(t *rapid.T) {
				for _, p := range open {
					compareIterators(t, p.got, p.want)
				}
			},
		})
	})
}

// An iterator may be used while another goroutine writes. The race detector checks that they share
// no mutable state.
func TestIteratorsDuringConcurrentWrites(t *testing.T) {
	const keys = 500
	o := overlay.New()
	write := func(value byte) {
		for i := range keys {
			o.Put([]byte{byte(i >> 8), byte(i)}, []byte{value})
		}
	}
	write(0)

	var wg sync.WaitGroup
	for value := range byte(10) {
		it := o.NewIterator(iterator.NewEmptyIterator(nil), nil)
		wg.Go(func() {
			defer it.Release()
			n := 0
			for ; it.Next(); n++ {
				if it.Value()[0] != value {
					t.Errorf("%x is %d, and was %d", it.Key(), it.Value()[0], value)
				}
			}
			if n != keys {
				t.Errorf("%d keys, want %d", n, keys)
			}
		})
		write(value + 1)
	}
	wg.Wait()
}

// Overwritten values take no memory, unless an open iterator still sees them. The time to open an
// iterator does not depend on the number of writes.
func BenchmarkOverlay(b *testing.B) {
	for _, keys := range []int{100, 100_000} {
		o := overlay.New()
		key := func(i int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(i%keys)*0x9e3779b97f4a7c15) }
		for i := range keys {
			o.Put(key(i), make([]byte, 100))
		}

		n := 0
		b.Run(fmt.Sprintf("keys=%d/put", keys), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				n++
				o.Put(key(n), make([]byte, 100))
			}
		})

		b.Run(fmt.Sprintf("keys=%d/open-and-put", keys), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				n++
				o.NewIterator(iterator.NewEmptyIterator(nil), nil).Release()
				o.Put(key(n), make([]byte, 100))
			}
		})
	}
}

// Get and Each return the last write of each key, and nothing for other keys.
func TestGetModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ops := rapid.SliceOfN(opGen(), 0, 30).Draw(t, "ops")
		o := overlay.New()
		record(o, ops)
		last := map[string]op{}
		for _, op := range ops {
			last[string(op.key)] = op
		}
		key := keyGen().Draw(t, "key")
		value, known, err := o.Get(key)
		want, wantKnown := last[string(key)]
		switch {
		case known != wantKnown:
			t.Fatalf("Get(%q) knows the key: %v, want %v", key, known, wantKnown)
		case known && want.delete && !errors.Is(err, leveldb.ErrNotFound):
			t.Fatalf("Get(%q) of a deleted key: %q, %v; want ErrNotFound", key, value, err)
		case known && !want.delete && (err != nil || !bytes.Equal(value, want.value)):
			t.Fatalf("Get(%q) = %q, %v; want %q", key, value, err, want.value)
		}
		var previous []byte
		first := true
		o.Each(func(key, value []byte, deleted bool) {
			want, known := last[string(key)]
			if !known || deleted != want.delete || !deleted && !bytes.Equal(value, want.value) {
				t.Fatalf("Each gives %q = %q, deleted %v; want %+v (written: %v)", key, value, deleted, want, known)
			}
			if !first && bytes.Compare(previous, key) >= 0 {
				t.Fatalf("Each gives %q after %q", key, previous)
			}
			previous, first = key, false // Each allows keeping the key
			delete(last, string(key))
		})
		if len(last) > 0 {
			t.Fatalf("Each does not give %v", last)
		}
	})
}

func TestRecordedKeysAreCopied(t *testing.T) {
	o := overlay.New()
	key, value := []byte("k"), []byte("v")
	o.Put(key, value)
	key[0], value[0] = 'x', 'x'
	if v, known, err := o.Get([]byte("k")); string(v) != "v" || !known || err != nil {
		t.Errorf("got %q, %v, %v; want v, true and no error", v, known, err)
	}
}

func TestReleasedIterator(t *testing.T) {
	db := openDB(t)
	defer db.Close()
	apply(t, db, []op{{key: []byte("a"), value: []byte("1")}})

	for name, move := range map[string]func(iterator.Iterator) bool{
		"First": iterator.Iterator.First,
		"Last":  iterator.Iterator.Last,
		"Next":  iterator.Iterator.Next,
		"Prev":  iterator.Iterator.Prev,
		"Seek":  func(it iterator.Iterator) bool { return it.Seek([]byte("a")) },
	} {
		o := overlay.New()
		o.Put([]byte("b"), []byte("2"))
		it := o.NewIterator(db.NewIterator(nil, nil), nil)
		if !it.First() || !it.Valid() {
			t.Fatal("no first key")
		}

		var released int
		it.SetReleaser(util.NoopReleaser{})
		it.SetReleaser(nil)
		it.SetReleaser(releaser(func() { released++ }))
		it.Release()
		it.Release()

		if it.Valid() || it.Key() != nil || it.Value() != nil {
			t.Errorf("after Release: valid %v, %q = %q; want invalid, with a nil key and value", it.Valid(), it.Key(), it.Value())
		}
		if err := it.Error(); err != nil {
			t.Errorf("after Release: error %v, want nil", err)
		}
		if move(it) || !errors.Is(it.Error(), leveldb.ErrIterReleased) {
			t.Errorf("%s after Release: error %v, want no move and ErrIterReleased", name, it.Error())
		}
		if released != 1 {
			t.Errorf("the releaser was called %d times, want once", released)
		}
	}
}

type releaser func()

func (r releaser) Release() { r() }

// An error of the base iterator stops the iteration and is reported, not mistaken for the end of
// the data.
func TestIteratorErrorOfBase(t *testing.T) {
	cause := errors.New("bad disk")
	for name, move := range map[string]func(iterator.Iterator) bool{
		"First": iterator.Iterator.First, "Last": iterator.Iterator.Last,
	} {
		o := overlay.New()
		o.Put([]byte("k"), []byte("v"))
		it := o.NewIterator(iterator.NewEmptyIterator(cause), nil)
		if move(it) || !errors.Is(it.Error(), cause) {
			t.Errorf("%s: error %v, want no move and %v", name, it.Error(), cause)
		}
		if move(it) || it.Valid() {
			t.Errorf("%s: moves on after an error", name)
		}
		it.Release()
	}
}
