package importleveldb_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The directory has the file names of RocksDB and Pebble. Its manifest is empty, so goleveldb would
// report damage if it read that first.
func TestLoadRefusesRocksDBAndPebble(t *testing.T) {
	bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "CURRENT"), []byte("MANIFEST-000005\n"), 0o600))
		for _, name := range []string{"000004.log", "000008.sst", "LOCK", "MANIFEST-000005", "OPTIONS-000007"} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		}

		_, err := importleveldb.Load(t.Context(), skifftest.New(t, 1).Client(), dir, importleveldb.Options{})
		if !errors.Is(err, importleveldb.ErrNotPlain) || !strings.Contains(err.Error(), "RocksDB or Pebble") {
			t.Errorf("got %v, want ErrNotPlain that names RocksDB and Pebble", err)
		}
	})
}

// An old LevelDB names its tables *.sst, as RocksDB does.
func TestLoadReadsSSTFilesOfAnOldLevelDB(t *testing.T) {
	bubble(t, func(t *testing.T) {
		want := map[string]string{"k": "v"}
		dir := directory(t, nil, func(db *leveldb.DB) {
			put(t, db, want)
			require.NoError(t, db.CompactRange(util.Range{}))
		})

		tables, err := filepath.Glob(filepath.Join(dir, "*.ldb"))
		require.NoError(t, err)
		if len(tables) == 0 {
			t.Fatal("the compaction has written no table")
		}
		for _, table := range tables {
			require.NoError(t, os.Rename(table, strings.TrimSuffix(table, ".ldb")+".sst"))
		}

		db := skifftest.New(t, 1).Client()
		_, err = importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
		require.NoError(t, err)
		wantPairs(t, db, want)
	})
}
