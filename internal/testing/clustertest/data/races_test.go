package data_test

import (
	"errors"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// races lists pairs of a read in a transaction and a concurrent write by another client, and
// whether they conflict. The database initially contains a, b and c.
var races = []struct {
	name     string
	read     func(tr *skiff.Transaction) error
	write    func(db *skiff.DB) error
	conflict bool
}{
	{"overwritten key", clustertest.GetKey("a"), clustertest.PutKey("a", "new"), true},
	{"key overwritten with the same value", clustertest.GetKey("a"), clustertest.PutKey("a", "old"), true},
	{"deleted key", clustertest.GetKey("a"), deleteKey("a"), true},
	{"key deleted and made again", clustertest.GetKey("a"), clustertest.InOrder(deleteKey("a"), clustertest.PutKey("a", "old")), true},
	{"absent key that appears", clustertest.GetKey("x"), clustertest.PutKey("x", "new"), true},
	{"absent key that appears, asked for by Has", hasKey("x"), clustertest.PutKey("x", "new"), true},
	{"present key that goes, asked for by Has", hasKey("a"), deleteKey("a"), true},
	{"phantom in a range", clustertest.Walk("a", "c"), clustertest.PutKey("bb", "new"), true},
	{"phantom in an empty range", clustertest.Walk("x", "y"), clustertest.PutKey("x", "new"), true},
	{"phantom in an open range", clustertest.Walk("b", ""), clustertest.PutKey("zzz", "new"), true},
	{"key that goes from a range", clustertest.Walk("a", "c"), deleteKey("b"), true},
	{"value that changes in a range", clustertest.Walk("a", "c"), clustertest.PutKey("b", "new"), true},
	{"key in a range, made again", clustertest.Walk("a", "c"), clustertest.InOrder(deleteKey("b"), clustertest.PutKey("b", "old")), true},
	{"first key, deleted", clustertest.Move("a", "m", toFirst), deleteKey("a"), true},
	{"before the first key", clustertest.Move("", "m", toFirst), clustertest.PutKey("", "new"), true},
	{"last key, overwritten", clustertest.Move("a", "m", toLast), clustertest.PutKey("c", "new"), true},
	{"behind the last key", clustertest.Move("a", "m", toLast), clustertest.PutKey("d", "new"), true},
	{"key sought, overwritten", clustertest.Move("a", "m", to("aa")), clustertest.PutKey("b", "new"), true},
	{"before the key that was found", clustertest.Move("a", "m", to("aa")), clustertest.PutKey("ab", "new"), true},
	{"between two keys, on the way back", clustertest.Move("a", "m", toLast, back), clustertest.PutKey("bb", "new"), true},
	{"behind the last key, found by walking", clustertest.Move("b", "m", toFirst, onward, onward), clustertest.PutKey("d", "new"), true},
	{"before the first key, found by walking", clustertest.Move("", "m", toLast, back, back, back), clustertest.PutKey("", "new"), true},

	{"range nobody walked over", clustertest.Move("a", "c"), clustertest.PutKey("b", "new"), false},
	{"behind the first key", clustertest.Move("a", "m", toFirst),
		clustertest.InOrder(clustertest.PutKey("aa", "new"), clustertest.PutKey("b", "new")), false},
	{"before the last key", clustertest.Move("a", "m", toLast),
		clustertest.InOrder(clustertest.PutKey("a", "new"), clustertest.PutKey("bb", "new")), false},
	{"before where it sought", clustertest.Move("a", "m", to("b")),
		clustertest.InOrder(clustertest.PutKey("a", "new"), clustertest.PutKey("aa", "new")), false},
	{"behind the key that was found", clustertest.Move("a", "m", to("aa")),
		clustertest.InOrder(clustertest.PutKey("ba", "new"), clustertest.PutKey("c", "new")), false},
	{"before the key it went back to", clustertest.Move("a", "m", toLast, back), clustertest.PutKey("ab", "new"), false},
	{"nothing read", clustertest.InOrder[*skiff.Transaction](), clustertest.PutKey("a", "new"), false},
	{"another key", clustertest.GetKey("a"), clustertest.PutKey("b", "new"), false},
	{"the limit of a range", clustertest.Walk("a", "b"), clustertest.PutKey("b", "new"), false},
	{"before a range", clustertest.Walk("b", "c"), clustertest.PutKey("a", "new"), false},
	{"absent key that is deleted", clustertest.GetKey("x"), deleteKey("x"), false},
	{"range in which an absent key is deleted, which counts as a write", clustertest.Walk("a", ""), deleteKey("x"), true},
	{"own write", readOwnWrite, clustertest.PutKey("own", "new"), false},
}

func TestTransactionConflicts(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for _, race := range races {
			func() {
				t.Log(race.name)
				require.NoError(t, errors.Join(
					clustertest.Wipe(db),
					clustertest.PutKey("a", "old")(db),
					clustertest.PutKey("b", "old")(db),
					clustertest.PutKey("c", "old")(db),
				))

				tr := clustertest.MustOpen(t, db)
				clustertest.MustPut(t, tr, "own", "v")
				require.NoError(t, errors.Join(race.read(tr), race.write(c.Node(0).DB())))
				require.NoError(t, tr.Delete([]byte("c"), nil))

				before := clustertest.KeysOf(t, db, nil)
				err := tr.Commit()
				if !race.conflict {
					require.NoError(t, err)
					clustertest.WantValue(t, db, "own", "v")
					clustertest.WantAbsent(t, db, "c")
					return
				}

				if !errors.Is(err, skiff.ErrConflict) || !errors.Is(err, skiff.ErrRejected) {
					t.Fatalf("got %v, want ErrConflict and ErrRejected", err)
				}
				if errors.Is(err, skiff.ErrNotApplied) || errors.Is(err, skiff.ErrUnknownOutcome) {
					t.Fatalf("got %v, want neither ErrNotApplied nor ErrUnknownOutcome", err)
				}
				clustertest.WantPairs(t, db, nil, before...) // nothing was applied
			}()
		}
	})
}

func hasKey(key string) func(*skiff.Transaction) error {
	return func(tr *skiff.Transaction) error {
		_, err := tr.Has([]byte(key), nil)
		return err
	}
}

var (
	toFirst = iterator.Iterator.First
	toLast  = iterator.Iterator.Last
	onward  = iterator.Iterator.Next
	back    = iterator.Iterator.Prev
)

func to(key string) func(iterator.Iterator) bool {
	return func(it iterator.Iterator) bool { return it.Seek([]byte(key)) }
}

func readOwnWrite(tr *skiff.Transaction) error { return clustertest.GetKey("own")(tr) }

func deleteKey(key string) func(*skiff.DB) error {
	return func(db *skiff.DB) error { return db.Delete([]byte(key), nil) }
}
