package link_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
)

// The clusters a, b and c were linked, and have the key. Then a deletes it, and is linked with b again.
func TestPlanPredictsDeletions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tc := range []struct {
		name         string
		key          string
		afterDelete  func(t *testing.T, a, b, c *skiff.DB)
		wantDeletion bool
	}{
		{name: "no link has seen the deletion", key: "k", wantDeletion: true},
		{name: "the key is too long for its record's name", key: strings.Repeat("k", 2000), wantDeletion: true},
		{
			name:         "another link has stored a tombstone",
			key:          "k",
			afterDelete:  func(t *testing.T, a, _, c *skiff.DB) { syncPairs(t, link.Options{}, a, c) },
			wantDeletion: true,
		},
		{
			name: "that tombstone has expired",
			key:  "k",
			afterDelete: func(t *testing.T, a, _, c *skiff.DB) {
				syncPairs(t, link.Options{}, a, c)
				time.Sleep(time.Second)
				require.NoError(t, link.CleanTombstones(t.Context(), a, link.Options{KeepDeletions: time.Millisecond}))
			},
			wantDeletion: true,
		},
		{
			name: "b has merged the deletion, and written the key again",
			key:  "k",
			afterDelete: func(t *testing.T, a, b, _ *skiff.DB) {
				syncPairs(t, link.Options{}, a, b)
				put(t, b, "k", "again")
			},
			wantDeletion: false,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				a, b, c := dbs[0], dbs[1], dbs[2]
				put(t, b, tc.key, "1")
				syncPairs(t, link.Options{}, a, b, a, c)
				put(t, b, "new", "1")
				require.NoError(t, a.Delete([]byte(tc.key), nil))
				if tc.afterDelete != nil {
					tc.afterDelete(t, a, b, c)
				}

				plan, err := link.Compare(ctx, a, b, nil)
				require.NoError(t, err)
				syncPairs(t, link.Options{}, a, b)

				want := int64(0)
				if tc.wantDeletion {
					want = 1
				}
				if plan.DeleteA != 0 || plan.DeleteB != want {
					t.Errorf("the plan has %d deletions in a and %d in b, want 0 and %d",
						plan.DeleteA, plan.DeleteB, want)
				}
				if _, kept := contentOf(t, b)[tc.key]; kept == tc.wantDeletion {
					t.Errorf("linking has deleted the key: got %t, want %t", !kept, tc.wantDeletion)
				}
			})
		})
	}
}
