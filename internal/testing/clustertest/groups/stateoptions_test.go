package groups_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The groups follow the godoc of DefaultStateOptions, with and without a fixed block cache.
func TestGroupsCanShareDefaultStateOptions(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		shared := skiff.DefaultStateOptions()
		shared.WriteBuffer = 1 << 20
		shared.BlockCacheCapacity = 8 << 20
		shared.OpenFilesCacheCapacity = 0
		want := *shared
		m := newMachines(t, 1, nil)
		for i, blockCache := range []int{0, 0, 1 << 20, 256 << 20} {
			node := m.start(0, fmt.Sprint("group", i), func(o *skiff.Options) {
				o.StateOptions = shared
				o.BlockCache = blockCache
			})
			require.NoError(t, node.DB().Put([]byte("k"), []byte("v"), nil))
		}
		if !reflect.DeepEqual(*shared, want) {
			t.Errorf("the nodes changed the options to %+v, want %+v", *shared, want)
		}
	})
}
