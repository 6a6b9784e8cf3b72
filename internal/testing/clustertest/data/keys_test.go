package data_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Key-only iterators and DeleteRange transfer no values to a client.
func TestKeysWithoutValues(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		n, network := clustertest.StartSingleNode(t, ctx, nil)
		remote, err := skiff.Dial(ctx, []string{clustertest.SingleNodeAddr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer remote.Close()
		remote = remote.WithContext(ctx)

		const records, size, bandwidth = 100, 100 << 10, 200e3
		var want []string
		for i := range records {
			var b leveldb.Batch
			b.Put(fmt.Appendf(nil, "%03d", i), make([]byte, size))
			require.NoError(t, n.DB().Write(&b, nil))
			want = append(want, fmt.Sprintf("%03d", i))
		}

		network.SetLinks(memnet.Link{Bandwidth: bandwidth, Delay: time.Millisecond})
		begun := time.Now()

		for name, db := range map[string]*skiff.DB{"node": n.DB(), "client": remote} {
			s, err := db.GetSnapshot()
			require.NoError(t, err)
			for _, it := range []iterator.Iterator{db.NewKeyIterator(nil, nil), s.NewKeyIterator(nil, nil)} {
				var got []string
				for it.Next() {
					got = append(got, string(it.Key()))
					if it.Value() != nil {
						t.Fatalf("%s: the keys-only iterator returned a value for %s", name, it.Key())
					}
				}
				require.NoError(t, it.Error())
				it.Release()
				if !slices.Equal(got, want) {
					t.Errorf("%s: the keys are %q, want %q", name, got, want)
				}
			}
			s.Release()
		}

		deleted, err := remote.DeleteRange(ctx, &util.Range{})
		if took := time.Since(begun); err != nil || deleted != records || took > size*time.Second/bandwidth {
			t.Errorf("deleted %d keys, %v, after %v; want %d keys within %v, the time of a single value",
				deleted, err, took, records, size*time.Second/bandwidth)
		}
	})
}
