package lock_test

import (
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// Each former holder leaves a tombstone, which a read of the whole queue has to pass. This store is
// so small that it compacts them after about 1,000 holders.
func BenchmarkHoldersByAge(b *testing.B) {
	for _, former := range []int{0, 900} {
		b.Run(fmt.Sprint(former, " former holders"), func(b *testing.B) {
			db := skifftest.New(b, 1).DB(0)
			for range former {
				l, err := lock.Take(b.Context(), db, "job", lock.Options{})
				require.NoError(b, err)
				require.NoError(b, l.Close(b.Context()))
			}

			for b.Loop() {
				for _, err := range lock.Holders(b.Context(), db, "job") {
					require.NoError(b, err)
					break
				}
			}
		})
	}
}
