package data_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// limited sets small limits: keys of 10 bytes, values of 100, batches of 198, including 16 per
// pair.
func limited(o *skiff.Options) {
	o.InMemory = true
	o.MaxKeySize, o.MaxValueSize, o.MaxBatchSize = 10, 100, 198
}

// fits and tooLarge list batches: the size of each key and value, and the number of pairs.
var (
	fits = []pairs{
		{"a key at the limit", 10, 1, 1, ""},
		{"a value at the limit", 1, 100, 1, ""},
		{"a batch at the limit", 10, 40, 3, ""},
	}
	tooLarge = []pairs{
		{"a key past the limit", 11, 1, 1, "MaxKeySize"},
		{"a value past the limit", 1, 101, 1, "MaxValueSize"},
		{"a batch past the limit", 10, 41, 3, "MaxBatchSize"},
	}
)

type pairs struct {
	name          string
	key, value, n int
	option        string // the limit that it exceeds
}

func TestLimits(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, limited)
		options := clustertest.ClientOptions(c)
		options.MaxKeySize, options.MaxValueSize, options.MaxBatchSize = 10, 100, 198
		client, err := skiff.Dial(clustertest.Context(t), c.Addrs, options)
		require.NoError(t, err)
		defer client.Close()
		for _, db := range []*skiff.DB{c.Node(0).DB(), client} {
			for _, p := range slices.Concat(fits, tooLarge) {
				for call, err := range writePairs(db, p) {
					clustertest.WantTooLarge(t, p.name+", "+call, err, p.option)
				}
			}
		}
	})
}

// TestErrTooLargeWithoutNetwork checks that limits are enforced locally. The node's peers are not
// running, so any request to a leader would fail.
func TestErrTooLargeWithoutNetwork(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, limited)
		db := c.StartWithoutLeader(0).DB()
		for _, p := range tooLarge {
			for call, err := range writePairs(db, p) {
				clustertest.WantTooLarge(t, p.name+", "+call, err, p.option)
			}
		}
	})
}

// writePairs writes p in all ways to which the exceeded limit applies.
func writePairs(db *skiff.DB, p pairs) map[string]error {
	key, value := make([]byte, p.key), make([]byte, p.value)
	var b leveldb.Batch
	for i := range p.n {
		b.Put(append(key[:p.key-1], byte(i)), value)
	}

	results := map[string]error{"Write": db.Write(&b, nil)}
	if p.n == 1 {
		results["Put"] = db.Put(key, value, nil)
	}
	if p.n == 1 && p.option != "MaxValueSize" {
		results["Delete"] = db.Delete(key, nil)
	}

	tr, err := db.WithConsistency(skiff.StaleReads).OpenTransaction()
	if err != nil {
		results["OpenTransaction"] = err
		return results
	}
	defer tr.Discard()
	if results["Transaction.Write"] = tr.Write(&b, nil); results["Transaction.Write"] == nil {
		results["Commit"] = tr.Commit()
	}
	return results
}

// The writes are within the limits, but too large together. The transaction buffers no more than a
// batch, and commits nothing, even if its caller ignores the error.
func TestTransactionLimit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db, value := clustertest.New(t, 1, limited).Node(0).DB(), strings.Repeat("v", 100)
		tr, err := db.OpenTransaction()
		require.NoError(t, err)

		clustertest.MustPut(t, tr, "a", value)
		clustertest.WantTooLarge(t, "Put", tr.Put([]byte("b"), []byte(value), nil), "MaxBatchSize")
		clustertest.WantTooLarge(t, "a later Delete", tr.Delete([]byte("b"), nil), "MaxBatchSize")
		clustertest.WantTooLarge(t, "Commit", tr.Commit(), "MaxBatchSize")
		clustertest.WantAbsent(t, db, "a")
	})
}

func TestTransactionLimitCountsTheLastWriteOfEachKey(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db, value := clustertest.New(t, 1, limited).Node(0).DB(), strings.Repeat("v", 100)
		tr, err := db.OpenTransaction()
		require.NoError(t, err)

		for range 10 {
			clustertest.MustPut(t, tr, "a", value)
		}
		require.NoError(t, tr.Delete([]byte("a"), nil))
		clustertest.MustPut(t, tr, "b", value)
		require.NoError(t, tr.Commit())
	})
}

// The owner of a prefix has higher limits, whichever handle of a transaction proves the ownership.
func TestTransactionLimitOfAnOwner(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const prefix, rows = "a-long-prefix-that-does-not-count/", 140 // 17 kB, and 22 kB with the prefix
		db := clustertest.New(t, 1, func(o *skiff.Options) { o.MaxBatchSize = 16000 }).Node(0).DB()
		clustertest.MustPut(t, db.Owners(), prefix, "me")
		owner := db.While(db.Owners().Also(nil, skiff.IfValue([]byte(prefix), []byte("me"))))

		for _, opener := range []*skiff.DB{owner, db} {
			require.NoError(t, opener.Update(t.Context(), func(tx *skiff.Tx) (err error) {
				if opener != owner {
					tx, err = tx.WithDB(owner)
				}
				for i := 0; i < rows && err == nil; i++ {
					err = tx.Put(append([]byte(prefix), byte(i)), make([]byte, 105))
				}
				return err
			}))
		}
	})
}
