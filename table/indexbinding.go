package table

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/table/internal/codec"
)

// This file decides which indexes the writes of a table maintain.

// openIndexes is a set of open indexes with one prefix. A table shares one with its copies, and each
// node or client has one for the prefix. It is safe for concurrent use.
type openIndexes struct {
	mu  sync.Mutex // held by replace
	all atomic.Pointer[[]*rawIndex]
}

func (s *openIndexes) list() []*rawIndex {
	if all := s.all.Load(); all != nil {
		return *all
	}
	return nil
}

// replace sets an index for the node or client of db. nil removes it.
func (s *openIndexes) replace(db *skiff.DB, id indexing.Index, x *rawIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(s.list()), func(other *rawIndex) bool {
		return other.id == id && indexHooks.SameConnection(other.db, db)
	})
	if x != nil {
		all = append(all, x)
	}
	s.all.Store(&all)
}

// bindIndex sets an index for the table, its copies, and all tables with its prefix on its node or
// client. nil removes it.
func (t *Table[K, V]) bindIndex(id indexing.Index, x *rawIndex) {
	t.indexes.replace(t.db, id, x)

	ofConnection, _ := indexHooks.Shared(t.db).LoadOrStore(t.prefix, new(openIndexes))
	ofConnection.(*openIndexes).replace(t.db, id, x)
}

// boundIndexes returns the indexes that the table's writes maintain. For each name, it takes the first
// of these:
//   - The one that the table or a copy has opened on this node or client. So two tables can have
//     different value types.
//   - The last one that any table has opened on this node or client.
//   - The one that a copy has opened on another. If their clusters differ, rows stay unindexed, and
//     unique keys are refused.
func (t *Table[K, V]) boundIndexes() []*rawIndex {
	if t.db == nil || indexHooks.IsExtension(t.db) { // its rows are other rows
		return nil
	}

	var ofConnection []*rawIndex
	if s, ok := indexHooks.Shared(t.db).Load(t.prefix); ok {
		ofConnection = s.(*openIndexes).list()
	}
	own := t.indexes.list()
	if len(own) == 0 || slices.Equal(own, ofConnection) {
		return ofConnection
	}

	isForeign := func(x *rawIndex) bool { return !indexHooks.SameConnection(x.db, t.db) }
	chosen := slices.DeleteFunc(slices.Clone(own), isForeign)
	for _, x := range slices.Backward(slices.Concat(own, ofConnection)) {
		if !slices.ContainsFunc(chosen, func(other *rawIndex) bool { return other.id == x.id }) {
			chosen = append(chosen, x)
		}
	}
	return chosen
}

// rowTypes are the types of a table. A pointer to a value counts as the value.
type rowTypes struct{ key, value reflect.Type }

func (t *Table[K, V]) rowTypes() rowTypes {
	return rowTypes{key: reflect.TypeFor[K](), value: codec.Indirect(reflect.TypeFor[V]())}
}

// checkReadableBy returns an error if an index would misread a row of the table. An index need not
// decode the rows of a table with other types, which stay unindexed. But those would skip the check of
// unique keys, which only a view may do.
func (t *Table[K, V]) checkReadableBy(x *rawIndex, r encodedRow, evaluated evaluation) error {
	const lacksOption = "it was opened without this table's %s; open it after that call"
	switch {
	case !evaluated.undecodable && !x.expires && needsTTL(r.deadline):
		return fmt.Errorf(lacksOption, "WithExpiry")
	case evaluated.undecodable && x.types == t.rowTypes():
		if _, err := t.decodeRow(bytes.Clone(r.key), bytes.Clone(r.value)); err == nil {
			return fmt.Errorf(lacksOption, "WithKeys or WithValues")
		}
	case evaluated.undecodable && x.unique && !t.isView():
		return fmt.Errorf("it was opened with other types, and cannot decode row %.200q to check its unique keys; "+
			"open it through this table too", r.key)
	}
	return nil
}
