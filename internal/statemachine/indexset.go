package statemachine

import (
	"slices"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// definedIndex is a secondary index with its definition.
type definedIndex struct {
	indexing.Index
	indexing.Definition
}

// indexSet holds the definitions of the secondary indexes. It is immutable. The zero value is empty.
type indexSet struct {
	all      []definedIndex
	byPrefix map[string][]definedIndex // without those that are being dropped
	lengths  []int                     // of the prefixes in byPrefix, ascending
}

// newIndexSet sorts all, so that a node that has restarted visits indexes in the same order as others.
func newIndexSet(all []definedIndex) indexSet {
	slices.SortFunc(all, func(a, b definedIndex) int { return slices.Compare([]byte(a.Name), []byte(b.Name)) })

	s := indexSet{all: all, byPrefix: map[string][]definedIndex{}}
	for _, x := range all {
		if x.State != indexing.Dropping {
			s.byPrefix[x.Prefix] = append(s.byPrefix[x.Prefix], x)
			s.lengths = append(s.lengths, len(x.Prefix))
		}
	}

	slices.Sort(s.lengths)
	s.lengths = slices.Compact(s.lengths)
	return s
}

// iterable is a store, or a snapshot of one.
type iterable interface {
	NewIterator(*util.Range, *opt.ReadOptions) *storage.Iterator
}

// loadIndexes reads the definitions from a store.
func loadIndexes(store iterable) (indexSet, error) {
	definitions := util.BytesPrefix([]byte{byte(indexing.KindDefinition)})
	it := store.NewIterator(indexing.Space.Range(definitions), nil)
	defer it.Release()

	var all []definedIndex
	for it.Next() {
		if r, ok := indexing.Parse(it.Key()); ok && r.Rest == "" {
			all = append(all, definedIndex{r.Index, indexing.DecodeDefinition(it.Value())})
		}
	}
	return newIndexSet(all), it.Error()
}

// after returns the set after an operation on a definition.
func (s indexSet) after(op command.Op) indexSet {
	r, ok := indexing.Parse(op.Key)
	if !ok || r.Rest != "" {
		return s
	}

	all := slices.DeleteFunc(slices.Clone(s.all), func(x definedIndex) bool { return x.Index == r.Index })
	if op.Kind != command.OpDelete {
		all = append(all, definedIndex{r.Index, indexing.DecodeDefinition(op.Value)})
	}
	return newIndexSet(all)
}

// maintained returns an index, unless it is undefined or is being dropped.
func (s indexSet) maintained(id indexing.Index) (definedIndex, bool) {
	for _, x := range s.byPrefix[id.Prefix] {
		if x.Name == id.Name {
			return x, true
		}
	}
	return definedIndex{}, false
}

// eachOf calls visit for each maintained index that covers an internal key.
func (s indexSet) eachOf(internalKey []byte, visit func(x definedIndex, row string)) {
	if !keyspace.Users.Has(internalKey) {
		return
	}

	key := keyspace.Users.Key(internalKey)
	for _, length := range s.lengths {
		if length > len(key) {
			return
		}
		for _, x := range s.byPrefix[string(key[:length])] {
			visit(x, string(key[length:]))
		}
	}
}

// hasRoomFor reports whether the limits allow a definition. All indexes of a row overlap, so the
// last one to be defined has counted the others.
func (s indexSet) hasRoomFor(id indexing.Index) bool {
	overlapping := 0
	for _, x := range s.all {
		if x.Index == id {
			return true
		}
		if x.Overlaps(id) {
			overlapping++
		}
	}
	return len(s.all) < indexing.MaxIndexes && overlapping < indexing.MaxPerTable &&
		len(id.Prefix)+len(id.Name) <= indexing.MaxName
}
