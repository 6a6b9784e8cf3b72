package txn_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// anomalies lists outcomes that weaker isolation levels allow: two transactions read the same
// state, and then each writes as if it were alone.
//
// The keys in before are written first. act runs twice, with i = 0 and 1, and calls looked between
// its reads and its writes. after is the number of keys in every serializable outcome.
var anomalies = []struct {
	name   string
	before []string
	act    func(tx *skiff.Tx, i int, looked func()) error
	after  int // keys left
}{
	{
		// Either of two doctors on call may leave, as long as the other doctor stays.
		"write skew", []string{"doctor/0", "doctor/1"},
		func(tx *skiff.Tx, i int, looked func()) error {
			other, err := tx.Has(fmt.Appendf(nil, "doctor/%d", 1-i))
			looked()
			if err != nil || !other {
				return err
			}
			return tx.Delete(fmt.Appendf(nil, "doctor/%d", i))
		}, 1,
	},
	{
		// A room can be booked only once.
		"phantom insert", nil,
		func(tx *skiff.Tx, i int, looked func()) error {
			n, err := countKeys(tx, "booking/")
			looked()
			if err != nil || n > 0 {
				return err
			}
			return tx.Put(fmt.Appendf(nil, "booking/%d", i), nil)
		}, 1,
	},
	{
		// A guard may leave as long as two guards stay.
		"phantom delete", []string{"guard/0", "guard/1", "guard/2"},
		func(tx *skiff.Tx, i int, looked func()) error {
			n, err := countKeys(tx, "guard/")
			looked()
			if err != nil || n < 3 {
				return err
			}
			return tx.Delete(fmt.Appendf(nil, "guard/%d", i))
		}, 2,
	},
	{
		// Each visit increments a counter, and writes a key named after it.
		"lost update", nil,
		func(tx *skiff.Tx, _ int, looked func()) error {
			n, err := counter(tx)
			looked()
			return errors.Join(err, tx.Put([]byte("counter"), fmt.Append(nil, n+1)), tx.Put(fmt.Appendf(nil, "visit/%d", n), nil))
		}, 3,
	},
}

// TestNoAnomalies makes both transactions read before either writes, in their first attempt.
func TestNoAnomalies(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for _, a := range anomalies {
			func() {
				t.Log(a.name)
				require.NoError(t, clustertest.Wipe(db))
				for _, key := range a.before {
					clustertest.MustPut(t, db, key, "")
				}

				var both, wg sync.WaitGroup
				both.Add(2)
				for i, db := range []*skiff.DB{db, c.Node(1).DB()} {
					meet := sync.OnceFunc(func() { both.Done(); both.Wait() })
					wg.Go(func() {
						if err := db.Update(clustertest.Context(t), func(tx *skiff.Tx) error { return a.act(tx, i, meet) }); err != nil {
							t.Error(err)
						}
					})
				}
				wg.Wait()

				if left := clustertest.KeysOf(t, db, nil); len(left) != a.after {
					t.Errorf("left are %v, want %d", left, a.after)
				}
			}()
		}
	})
}
