package released_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Reads and conditions see the plain form of compressed values, and their TTLs run out.
func checkCompressedValues(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()
	permanent, expiring := strings.Repeat("permanent ", 2000), strings.Repeat("expiring ", 2000)
	clustertest.WantPairs(t, db, nil, "expiring="+expiring, "permanent="+permanent)

	unchanged := db.While(skiff.IfValue([]byte("permanent"), []byte(permanent)))
	require.NoError(t, unchanged.Put([]byte("later"), []byte("v"), nil))

	time.Sleep(afterExpiry)
	clustertest.WantPairs(t, db, nil, "later=v", "permanent="+permanent)
}
