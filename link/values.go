package link

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Counters, sets and siblings begin with a marker, so that no other value is mistaken for one.
const (
	counterMarker  = "\x00skiff/link: counter\x00"
	setMarker      = "\x00skiff/link: set\x00"
	siblingsMarker = "\x00skiff/link: several values\x00"
)

func encodeMarked(marker string, value any) ([]byte, error) {
	encoded, err := json.Marshal(value)
	return append([]byte(marker), encoded...), err
}

func decodeMarked(marker string, encoded []byte, value any) error {
	if len(encoded) == 0 {
		return nil
	}
	rest, marked := bytes.CutPrefix(encoded, []byte(marker))
	if !marked {
		return fmt.Errorf("the value %.20q is not a counter or set of the expected type", encoded)
	}
	return json.Unmarshal(rest, value)
}

// counter is a PN-counter (Shapiro et al., A comprehensive study of Convergent and Commutative
// Replicated Data Types, 2011).
type counter struct {
	Added, Taken map[string]int64 // by entry, see entryNameOf; each only grows
}

// entryNameOf returns a cluster's key in Added and Taken: its id and a random suffix. A deleted
// counter gets a new suffix, because a merge would ignore a smaller number under the old key.
func (c counter) entryNameOf(siteID string) string {
	for _, entries := range []map[string]int64{c.Added, c.Taken} {
		for entry := range entries {
			if strings.HasPrefix(entry, siteID+".") {
				return entry
			}
		}
	}
	return siteID + "." + rand.Text()[:8]
}

// Add adds n, which can be negative, to a CRDT counter, and returns the sum. An absent key counts
// as 0. [Latest] and [Counters] merge it. The caller needs the admin permission.
func Add(ctx context.Context, db *skiff.DB, key []byte, n int64) (sum int64, err error) {
	// Under its old site id, a recovered cluster would count up from an entry that partners have passed.
	cluster, err := openBoundCluster(ctx, db)
	if err != nil {
		return 0, wrap("add", err)
	}

	err = updateCRDT(ctx, db, key, func(value []byte) (next []byte, err error) {
		next, sum, err = addToCounter(value, cluster.id, n)
		return next, err
	})
	return sum, wrap("add", err)
}

func addToCounter(value []byte, siteID string, n int64) (next []byte, sum int64, err error) {
	c, err := decodeCounter(value)
	if err != nil {
		return nil, 0, err
	}

	entry := c.entryNameOf(siteID)
	if n >= 0 {
		c.Added[entry] += n
	} else {
		c.Taken[entry] -= n
	}

	next, err = encodeMarked(counterMarker, c)
	return next, c.sum(), err
}

// Sum returns the sum of a counter, given the value of its key. The sum of nil is 0.
func Sum(value []byte) (int64, error) {
	c, err := decodeCounter(value)
	return c.sum(), wrap("read counter", err)
}

func decodeCounter(value []byte) (c counter, err error) {
	err = decodeMarked(counterMarker, value, &c)
	return counter{Added: orEmpty(c.Added), Taken: orEmpty(c.Taken)}, err
}

func orEmpty[M ~map[string]V, V any](m M) M {
	if m == nil {
		return M{}
	}
	return m
}

func (c counter) sum() (sum int64) {
	for _, n := range c.Added {
		sum += n
	}
	for _, n := range c.Taken {
		sum -= n
	}
	return sum
}

// Counters merges counters, so that the sum includes the additions of all clusters. A concurrent
// deletion loses. For other values, the last write wins.
func Counters(_ context.Context, c Conflict) (Version, error) {
	if v, oneDeleted := survivor(c); oneDeleted {
		return v, nil
	}

	a, err := decodeCounter(c.A.Value)
	b, errB := decodeCounter(c.B.Value)
	if err != nil || errB != nil {
		return lastWriter(c), nil //nolint:nilerr // another kind of value is no error
	}

	for _, pair := range []struct{ to, from map[string]int64 }{{a.Added, b.Added}, {a.Taken, b.Taken}} {
		for entry, n := range pair.from {
			pair.to[entry] = max(pair.to[entry], n)
		}
	}

	value, err := encodeMarked(counterMarker, a)
	return Version{Value: value, Merged: true}, err
}

func survivor(c Conflict) (other Version, oneDeleted bool) {
	if c.A.Deleted {
		return c.B, true
	}
	return c.A, c.B.Deleted
}

// set is a last-writer-wins element set: it has each element's last addition or removal.
type set map[string]member

type member struct {
	Time    int64 // microseconds since 1970
	Removed bool  `json:",omitempty"`
}

// AddTo adds elements to a CRDT set. An absent key is an empty set. [Latest] and [Sets] merge it. If
// the caller lacks the admin permission, a set that it changes without a pause is a [HotKey].
func AddTo(ctx context.Context, db *skiff.DB, key []byte, elements ...string) error {
	return wrap("add to set", changeSet(ctx, db, key, false /* removed */, elements))
}

// RemoveFrom removes elements from a set, see [AddTo].
func RemoveFrom(ctx context.Context, db *skiff.DB, key []byte, elements ...string) error {
	return wrap("remove from set", changeSet(ctx, db, key, true /* removed */, elements))
}

func changeSet(ctx context.Context, db *skiff.DB, key []byte, removed bool, elements []string) error {
	return updateCRDT(ctx, db, key, func(value []byte) ([]byte, error) {
		s, err := decodeSet(value)
		if err != nil {
			return nil, err
		}

		for _, e := range elements {
			s[e] = member{Time: max(time.Now().UnixMicro(), s[e].Time+1), Removed: removed}
		}
		return encodeMarked(setMarker, s)
	})
}

// Elements returns the sorted elements of a set, given the value of its key.
func Elements(value []byte) ([]string, error) {
	s, err := decodeSet(value)
	maps.DeleteFunc(s, func(_ string, m member) bool { return m.Removed })
	return slices.Sorted(maps.Keys(s)), wrap("read set", err)
}

func decodeSet(value []byte) (s set, err error) {
	err = decodeMarked(setMarker, value, &s)
	return orEmpty(s), err
}

// Sets merges sets: for each element, the later addition or removal wins. A concurrent deletion of
// the whole set loses. For other values, the last write wins.
func Sets(_ context.Context, c Conflict) (Version, error) {
	if v, oneDeleted := survivor(c); oneDeleted {
		return v, nil
	}

	a, err := decodeSet(c.A.Value)
	b, errB := decodeSet(c.B.Value)
	if err != nil || errB != nil {
		return lastWriter(c), nil //nolint:nilerr // another kind of value is no error
	}

	for element, inB := range b {
		if inA, found := a[element]; !found || inB.Time > inA.Time || inB.Time == inA.Time && inA.Removed {
			a[element] = inB // on a tie, the addition wins
		}
	}

	value, err := encodeMarked(setMarker, a)
	return Version{Value: value, Merged: true}, err
}

// KeepBoth keeps both values as siblings, for the application to decide later, see [Values]. It
// encodes them in ascending order, each after its length as a uvarint.
func KeepBoth(_ context.Context, c Conflict) (Version, error) {
	if v, oneDeleted := survivor(c); oneDeleted {
		return v, nil
	}

	all := slices.Concat(Values(c.A.Value), Values(c.B.Value))
	slices.SortFunc(all, bytes.Compare)
	value := []byte(siblingsMarker)
	for _, v := range slices.CompactFunc(all, bytes.Equal) {
		value = appendLengthPrefixed(value, v)
	}
	return Version{Value: value, Merged: true}, nil
}

// Values returns the siblings that [KeepBoth] has kept, or the value itself. Write one to decide.
// The results are subslices of value, not copies.
func Values(value []byte) (all [][]byte) {
	rest, marked := bytes.CutPrefix(value, []byte(siblingsMarker))
	if !marked {
		return [][]byte{value}
	}

	for len(rest) > 0 {
		v, after, err := cutLengthPrefixed(rest)
		if err != nil {
			return [][]byte{value}
		}
		all, rest = append(all, v), after
	}
	return all
}

// offer is another cluster's counter or set that a link could not merge, because local writers were
// faster. The next local writer merges it, and the link then has to change only the record. Offers
// only help hot keys to make progress, so it is safe to skip, overwrite or delete one.
type offer struct {
	Writes versionVector
	Value  []byte
}

func offerKey(id []byte) []byte { return slices.Concat([]byte(offerPrefix), id) }

func (c *clusterHandle) storeOffer(ctx context.Context, key keyOrGroup, src state) error {
	_, err := c.putJSON(ctx, offerKey(key.id()), offer{Writes: src.Writes, Value: src.value})
	return ignore(err, skiff.ErrTooLarge) // offers are optional
}

func mergeCRDTs(a, b []byte) []byte {
	for marker, resolve := range map[string]Resolver{counterMarker: Counters, setMarker: Sets} {
		if bytes.HasPrefix(a, []byte(marker)) && bytes.HasPrefix(b, []byte(marker)) {
			if v, err := resolve(context.Background(), Conflict{
				A: Version{Value: a},
				B: Version{Value: b},
			}); err == nil && v.Merged {
				return v.Value
			}
		}
	}
	return nil // not two counters or two sets
}

// takeOffer deletes an existing key's [offer] (another cluster's CRDT), and merges it into value.
// If the key's record has the offered writes, value stays: a user may have reset the key since.
func takeOffer(meta *skiff.Tx, key, value []byte) ([]byte, error) {
	single := keyOrGroup{name: string(key)}
	encoded, err := meta.Get(offerKey(single.id()))
	if err != nil {
		return value, ignore(err, leveldb.ErrNotFound)
	}

	stored, err := meta.Get(recordKey(single))
	if ignore(err, leveldb.ErrNotFound) != nil {
		return nil, err
	}

	offered, rec := offer{}, record{}
	_ = json.Unmarshal(stored, &rec) // a missing record includes nothing
	if json.Unmarshal(encoded, &offered) == nil && !rec.Writes.includes(offered.Writes) {
		if merged := mergeCRDTs(value, offered.Value); merged != nil {
			value = merged
		}
	}
	return value, meta.Delete(offerKey(single.id()))
}

// updateCRDT changes a counter or set in a transaction. It also merges the key's [offer] (another
// cluster's value), unless the caller may not read that or the result would be too large.
func updateCRDT(ctx context.Context, db *skiff.DB, key []byte, change func(value []byte) ([]byte, error)) (err error) {
	for _, withOffer := range []bool{true, false} {
		err = db.Update(ctx, func(tx *skiff.Tx) error {
			value, err := tx.Get(key)
			if err == nil && withOffer {
				value, err = takeOffer(tx.Extension(extension), key, value)
			}
			if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
				return err
			}

			if value, err = change(value); err != nil {
				return err
			}
			return tx.Put(key, value)
		})
		if !errors.Is(err, skiff.ErrDenied) && !errors.Is(err, skiff.ErrTooLarge) {
			break
		}
	}
	return err
}
