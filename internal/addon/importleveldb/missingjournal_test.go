package importleveldb_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The drop-in migrates through Inspect and Load.
func TestDeletedJournalIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		source, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		for i := range 150 {
			if i == 100 { // the second flush is empty, so the manifest names a deleted journal
				require.NoError(t, errors.Join(source.CompactRange(util.Range{}), source.CompactRange(util.Range{})))
			}
			require.NoError(t, source.Put(fmt.Append(nil, i), nil, nil))
		}
		require.NoError(t, source.Close())

		db := skifftest.New(t, 1).Client()
		if p, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{}); err != nil || p.Keys != 150 {
			t.Fatalf("a healthy directory: got %d keys, %v, want 150", p.Keys, err)
		}

		journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		require.NoError(t, os.Remove(journals[0]))
		_, loadErr := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
		_, inspectErr := importleveldb.Inspect(t.Context(), dir)
		for _, err := range []error{loadErr, inspectErr} {
			if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), ".log: is missing") {
				t.Errorf("got %v, want ErrCorrupt for the journal", err)
			}
		}
	})
}
