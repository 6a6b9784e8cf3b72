package txn_test

import (
	"sync"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The version that UpdateVersioned returns belongs to its own value. If another write of the key
// shared its log entry, a CompareAndSwap with that version would overwrite a value that it never saw.
func TestUpdateVersionedDoesNotShareItsVersion(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		for _, db := range []*skiff.DB{c.Node(c.WaitLeader()).DB(), clustertest.Dial(c)} {
			var updates sync.WaitGroup
			versions := make([]uint64, 32)
			for i := range versions {
				updates.Go(func() {
					var err error
					versions[i], err = db.UpdateVersioned(t.Context(), func(tx *skiff.Tx) error {
						return tx.Put([]byte("k"), []byte{byte(i)})
					})
					require.NoError(t, err)
				})
			}
			updates.Wait()

			distinct := map[uint64]bool{}
			for _, version := range versions {
				distinct[version] = true
			}
			if len(distinct) < len(versions) {
				t.Errorf("%d different values have %d versions, want one version each", len(versions), len(distinct))
			}
		}
	})
}
