package mirror

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// keyMapping selects the source keys to mirror, and maps them and their values to the target.
type keyMapping struct {
	prefix, into []byte
	exclude      [][]byte // sorted; no element is a prefix of another
	mapKey       func(key []byte) []byte
	mapValue     func(key, value []byte) []byte
}

func newKeyMapping(o Options) (keyMapping, error) {
	n := keyMapping{prefix: o.Prefix, into: o.Into, mapKey: o.MapKey, mapValue: o.MapValue}
	sorted := slices.Clone(o.Exclude)
	slices.SortFunc(sorted, bytes.Compare)
	for _, e := range sorted {
		if !bytes.HasPrefix(e, n.prefix) {
			return n, fmt.Errorf("excluded prefix %q is outside the mirrored prefix %q", e, n.prefix)
		}
		if len(e) == len(n.prefix) {
			return n, fmt.Errorf("excluded prefix %q covers the whole mirrored range", e)
		}
		if k := len(n.exclude); k == 0 || !bytes.HasPrefix(e, n.exclude[k-1]) {
			n.exclude = append(n.exclude, e)
		}
	}
	return n, nil
}

// mapped reports whether MapKey or MapValue is set.
func (n *keyMapping) mapped() bool { return n.mapKey != nil || n.mapValue != nil }

func (n *keyMapping) excluded(key []byte) bool {
	return slices.ContainsFunc(n.exclude, func(e []byte) bool { return bytes.HasPrefix(key, e) })
}

// key returns the target key for a source key, or nil if the key is not mirrored.
func (n *keyMapping) key(key []byte) []byte {
	if n.excluded(key) {
		return nil
	}
	rest := key[len(n.prefix):]
	if n.mapKey != nil {
		if rest = n.mapKey(rest); rest == nil {
			return nil
		}
	}
	return append(append([]byte{}, n.into...), rest...) // never nil
}

// operation is a put or a deletion in the target.
type operation struct {
	key, value []byte
	deletes    bool
	overwrites bool // the target has the key with a different value
}

// operation returns the target operation for a put or a deletion in the source. ok is false if the
// key is not mirrored.
func (n *keyMapping) operation(key, value []byte, deleted bool) (op operation, ok bool) {
	if op.key = n.key(key); op.key == nil {
		return op, false
	}
	op.value, op.deletes = value, deleted
	if !deleted && n.mapValue != nil {
		op.value = n.mapValue(key[len(n.prefix):], value)
		op.deletes = op.value == nil
	}
	return op, true
}

func (op operation) size() int { return len(op.key) + len(op.value) + 16 }

// section is a subrange of the source's range that is either fully mirrored or fully excluded.
type section struct {
	keys     util.Range
	excluded bool
}

// sections splits the source's range at the excluded prefixes, in key order.
func (n *keyMapping) sections() (all []section) {
	r := *n.all()
	for _, e := range n.exclude {
		out := util.BytesPrefix(e)
		all = append(all, section{util.Range{Start: r.Start, Limit: e}, false}, section{*out, true})
		if r.Start = out.Limit; r.Start == nil {
			break // the exclusion extends to the end of the key space
		}
	}
	if r.Start != nil || len(n.exclude) == 0 {
		all = append(all, section{r, false})
	}
	return slices.DeleteFunc(all, func(s section) bool { return s.keys.Limit != nil && bytes.Compare(s.keys.Start, s.keys.Limit) >= 0 })
}

// targetRange translates a source range to the target. It ignores MapKey.
func (n *keyMapping) targetRange(r util.Range) util.Range {
	c := util.Range{Start: slices.Concat(n.into, r.Start[len(n.prefix):]), Limit: util.BytesPrefix(n.into).Limit}
	if r.Limit != nil && bytes.HasPrefix(r.Limit, n.prefix) {
		c.Limit = slices.Concat(n.into, r.Limit[len(n.prefix):])
	}
	return c
}

// copiedSections returns the sections that are not excluded.
func (n *keyMapping) copiedSections() []section {
	return slices.DeleteFunc(n.sections(), func(s section) bool { return s.excluded })
}

// add adds the operation to a batch.
func (op operation) add(b *leveldb.Batch) {
	if op.deletes {
		b.Delete(op.key)
	} else {
		b.Put(op.key, op.value)
	}
}

// all returns the source's range.
func (n *keyMapping) all() *util.Range { return util.BytesPrefix(n.prefix) }
