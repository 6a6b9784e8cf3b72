package released_test

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The token of a fenced write still resolves it, or retries it.
func checkFencedWrites(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()
	clustertest.WantPairs(t, db, nil, "k=later")

	_, err := db.Resolve(t.Context(), fact[skiff.Token](t, s, "resolved"))
	wantError(t, "resolve a fenced write", err, skiff.ErrNotApplied)

	var b leveldb.Batch
	b.Put([]byte("k"), []byte("retried"))
	_, err = db.WriteIf(t.Context(), &b, skiff.WithToken(fact[skiff.Token](t, s, "retried")))
	require.NoError(t, err)
	clustertest.WantPairs(t, db, nil, "k=retried")
}
