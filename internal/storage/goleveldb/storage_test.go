package goleveldb

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

type opener = func(string, *opt.Options) (*leveldb.DB, error)

func TestTruncatedTableIsCorrupt(t *testing.T) {
	t.Log("plain goleveldb returns:", getFromTruncatedTable(t, leveldb.OpenFile))
	for name, open := range map[string]opener{"OpenFile": OpenFile, "RecoverFile": RecoverFile} {
		if err := getFromTruncatedTable(t, open); !ldberrors.IsCorrupted(err) {
			t.Errorf("%s: got %v, want a corruption error", name, err)
		}
	}
}

// getFromTruncatedTable reads one block of a table, truncates the table, and reads another block of
// the same size.
func getFromTruncatedTable(t *testing.T, open opener) error {
	dir := t.TempDir()
	db, err := open(dir, &opt.Options{Compression: opt.NoCompression})
	require.NoError(t, err)
	defer db.Close()
	for i := range 3 {
		require.NoError(t, db.Put(fmt.Append(nil, i), make([]byte, opt.DefaultBlockSize), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	_, err = db.Get([]byte("0"), &opt.ReadOptions{DontFillCache: true})
	require.NoError(t, err)
	tables, err := filepath.Glob(filepath.Join(dir, "*.ldb"))
	require.NoError(t, err)
	for _, table := range tables {
		if err := os.Truncate(table, 0); !os.IsNotExist(err) { // the compaction's input is removed in the background
			require.NoError(t, err)
		}
	}
	_, err = db.Get([]byte("2"), nil)
	return err
}

func TestDirectoryIsLockedOnlyWhileOpen(t *testing.T) {
	dir := t.TempDir()
	if _, err := OpenFile(dir, &opt.Options{ErrorIfMissing: true}); !os.IsNotExist(err) {
		t.Fatalf("got %v, want a missing database", err)
	}
	for _, open := range []opener{OpenFile, RecoverFile, OpenFile} {
		db, err := open(dir, nil)
		require.NoError(t, err)
		if _, err := open(dir, nil); err == nil {
			t.Fatal("the database is open twice")
		}
		require.NoError(t, db.Close())
	}
}
