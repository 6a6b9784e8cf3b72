package membership_test

import (
	"maps"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An update of the pending voters that races with another update, such as a late update from an
// earlier leader, preserves the other update's changes.
func TestConcurrentUpdateOfPendingVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, _ := clustertest.StartSingleNode(t, t.Context(), nil)
		l, overtaken := n.Admin, false
		require.NoError(t, l.UpdatePendingVoters(t.Context(), func(all map[string]uint64) {
			if !overtaken {
				overtaken = true
				require.NoError(t, l.UpdatePendingVoters(t.Context(), func(all map[string]uint64) { all["a"] = 1 }))
			}
			all["b"] = 2
		}))
		if all, want := l.StoredPendingVoters(), map[string]uint64{"a": 1, "b": 2}; !maps.Equal(all, want) {
			t.Errorf("%v, want %v", all, want)
		}
	})
}
