package link

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// One key has more conflicts than the log holds. Its latest entries stay, and so do the older
// entries of other keys.
func TestHotKeyEvictsOnlyItsOwnConflicts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, b := skifftest.New(t, 1).Client(), new(leveldb.Batch)
		for i := range maxConflicts + 100 {
			key := "hot"
			if i < 50 {
				key = fmt.Sprint("rare", i)
			}
			entry, err := json.Marshal(&Lost{Key: []byte(key), Lost: Version{Deleted: true}, At: time.Now()})
			require.NoError(t, err)
			b.Put(timeKey(conflictPrefix, time.UnixMicro(int64(i)), nil), entry)
		}

		s := newClusterHandle(db)
		require.NoError(t, errors.Join(s.meta.Write(b, nil), s.cleanConflicts(t.Context(), time.Now().Add(-time.Hour))))

		left := map[string]int{}
		for lost, err := range Conflicts(t.Context(), db, false) {
			require.NoError(t, err)
			left[string(lost.Key)]++
		}

		// The 50 rare keys keep their entries, and the hot key fills the rest of the log.
		if left["hot"] != maxConflicts-50 || len(left) != 51 {
			t.Errorf("%d keys are listed, and the hot one %d times, want 51 keys and %d times",
				len(left), left["hot"], maxConflicts-50)
		}
	})
}
