package faults

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// openView is a snapshot, transaction or iterator, whose content must not change.
type openView struct {
	kind    string
	read    func() ([]pair, error) // returns its whole content
	release func()
	want    []pair // the content at the first read
}

type pair struct{ key, value []byte }

// viewKinds are the ways to open a view.
var viewKinds = []func(db *skiff.DB, v *views) (*openView, error){
	func(db *skiff.DB, v *views) (*openView, error) {
		s, err := db.GetSnapshot()
		if err != nil {
			return nil, err
		}
		return &openView{kind: "snapshot", release: s.Release, read: func() ([]pair, error) {
			return readOnce(s.NewIterator(v.slice(), nil))
		}}, nil
	},
	func(db *skiff.DB, v *views) (*openView, error) {
		s, err := db.GetSnapshot()
		if err != nil {
			return nil, err
		}
		return &openView{kind: "values of a snapshot", release: s.Release, read: func() ([]pair, error) {
			return readValues(plainReader{s}, v.slice())
		}}, nil
	},
	func(db *skiff.DB, v *views) (*openView, error) {
		tr, err := db.OpenTransaction()
		if err != nil {
			return nil, err
		}
		return &openView{kind: "transaction", release: tr.Discard, read: func() ([]pair, error) {
			return readOnce(tr.NewIterator(v.slice(), nil))
		}}, nil
	},
	func(db *skiff.DB, v *views) (*openView, error) {
		it := db.NewIterator(v.slice(), nil)
		return &openView{kind: "iterator", release: it.Release, read: func() ([]pair, error) {
			return readForward(it, it.First())
		}}, it.Error()
	},
	func(db *skiff.DB, v *views) (*openView, error) {
		it := db.NewIterator(v.slice(), nil)
		return &openView{kind: "iterator, backward", release: it.Release, read: func() ([]pair, error) {
			return readBackward(it)
		}}, it.Error()
	},
	holdHalfWay,
}

func (v *views) slice() *util.Range { return util.BytesPrefix(v.key("")) }

// holdHalfWay returns an iterator that is positioned in the middle of its range, and whose snapshot
// has been released. Each read continues from that position.
func holdHalfWay(db *skiff.DB, v *views) (*openView, error) {
	s, err := db.GetSnapshot()
	if err != nil {
		return nil, err
	}
	defer s.Release()

	it := s.NewIterator(v.slice(), nil)
	passed := []pair{}
	for more := it.First(); more && len(passed) < viewKeys/2; more = it.Next() {
		passed = append(passed, current(it))
	}

	return &openView{kind: "iterator, half-way", release: it.Release, read: func() ([]pair, error) {
		place := slices.Clone(it.Key())
		rest, err := readForward(it, it.Valid())
		if err == nil && len(passed) > 0 {
			it.Seek(place)
			err = it.Error()
		}
		return slices.Concat(passed, rest), err
	}}, it.Error()
}

func current(it iterator.Iterator) pair {
	return pair{slices.Clone(it.Key()), slices.Clone(it.Value())}
}

// readForward reads an iterator from its current position to the end. It reads nothing if the
// iterator is not valid.
func readForward(it iterator.Iterator, stands bool) (pairs []pair, err error) {
	for ; stands; stands = it.Next() {
		pairs = append(pairs, current(it))
	}
	return pairs, it.Error()
}

func readBackward(it iterator.Iterator) (pairs []pair, err error) {
	for more := it.Last(); more; more = it.Prev() {
		pairs = append(pairs, current(it))
	}
	slices.Reverse(pairs)
	return pairs, it.Error()
}

func readOnce(it iterator.Iterator) ([]pair, error) {
	defer it.Release()
	return readForward(it, it.First())
}

// readValues lists the keys by an iterator, and reads each value by Get.
func readValues(r keyReader, slice *util.Range) ([]pair, error) {
	pairs, err := readOnce(r.NewIterator(slice))
	for i := 0; i < len(pairs) && err == nil; i++ {
		pairs[i].value, err = r.Get(pairs[i].key)
	}
	return pairs, err
}

// checkView returns the reason why a view's content cannot be the state at a single log index, or
// "" if it can. A stale view may be empty, which is the state before the first write.
func checkView(pairs []pair, prefix string, stale bool) string {
	if stale && len(pairs) == 0 {
		return ""
	}

	all, numbers := 0, map[string]bool{}
	for _, p := range pairs {
		number, _, _ := bytes.Cut(p.value, []byte{0})
		if strings.HasPrefix(string(p.key), prefix+"all-") {
			all++
			numbers[string(number)] = true
		}
	}
	if all != viewKeys || len(numbers) != 1 {
		return fmt.Sprintf("%d keys, want %d, with the numbers %v", all, viewKeys, numbers)
	}

	for number := range numbers {
		key := fmt.Sprintf("%ssome-%d", prefix, atoi(number)%5)
		if !slices.ContainsFunc(pairs, func(p pair) bool {
			return string(p.key) == key && bytes.HasPrefix(p.value, append([]byte(number), 0))
		}) {
			return fmt.Sprintf("no %s with the number %s", key, number)
		}
	}
	return ""
}

// compareViews returns how the content of a view has changed since the first read, or "".
func compareViews(want, got []pair) string {
	same := func(a, b pair) bool { return bytes.Equal(a.key, b.key) && bytes.Equal(a.value, b.value) }
	if slices.EqualFunc(want, got, same) {
		return ""
	}
	return fmt.Sprintf("it showed %s, and now %s", describePairs(want), describePairs(got))
}

func describePairs(pairs []pair) (all []string) {
	for _, p := range pairs {
		all = append(all, fmt.Sprintf("%s=%.10q", p.key, p.value))
	}
	return all
}
