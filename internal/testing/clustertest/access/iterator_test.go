package access_test

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An iterator over a permitted range may move anywhere, also seek keys outside the role's prefix. A
// transaction that has done so commits.
func TestIteratorMovesInsidePermittedRange(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		own := clustertest.Prefixes("app/")
		c, ca := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: own, Write: own}})
		random, node := rand.New(rand.NewPCG(clustertest.Seed(t), 0)), c.Node(0).DB()

		inside := func() []byte { return fmt.Appendf(nil, "app/%02d", random.IntN(100)) }
		anywhere := func() []byte {
			return [][]byte{nil, []byte("a"), []byte("app/"), []byte("app0"), []byte("zzz"), inside(), inside()}[random.IntN(7)]
		}
		for range 40 {
			clustertest.MustPut(t, node, string(anywhere()), strings.Repeat("v", random.IntN(4000)))
		}

		for _, db := range []*skiff.DB{c.As(ca, "app"), node.As("app")} {
			for range 30 {
				keys := []*util.Range{util.BytesPrefix(own[0]), {Start: inside(), Limit: inside()}}[random.IntN(2)]
				require.NoError(t, moveAlike(random, db.NewIterator(keys, nil), node.NewIterator(keys, nil), anywhere))
				require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) error {
					return cmp.Or(moveAlike(random, tx.NewIterator(keys), node.NewIterator(keys, nil), anywhere), tx.Put(inside(), nil))
				}))
			}
		}
	})
}

// moveAlike makes the same random moves with two iterators, and releases them.
func moveAlike(random *rand.Rand, got, want iterator.Iterator, target func() []byte) error {
	defer got.Release()
	defer want.Release()
	var moves []string
	for range 1 + random.IntN(8) {
		name, to := []string{"First", "Last", "Next", "Prev", "Prev", "Seek", "Seek"}[random.IntN(7)], target()
		moves = append(moves, name+" "+string(to))
		move := map[string]func(iterator.Iterator) bool{
			"First": iterator.Iterator.First, "Last": iterator.Iterator.Last,
			"Next": iterator.Iterator.Next, "Prev": iterator.Iterator.Prev,
			"Seek": func(it iterator.Iterator) bool { return it.Seek(to) },
		}[name]
		if move(got) != move(want) || !bytes.Equal(got.Key(), want.Key()) || got.Error() != nil {
			return fmt.Errorf("after %q: got %q, want %q; error: %w", moves, got.Key(), want.Key(), got.Error())
		}
	}
	return nil
}
