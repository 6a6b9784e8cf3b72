package leveldb

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// goleveldb loses the transaction at whose commit it rotates the manifest. The test lowers the size
// at which it does that from 64 MiB to one byte.
func TestCommittedKeysSurviveALargeManifest(t *testing.T) {
	defer func(size int64) { opt.DefaultMaxManifestFileSize = size }(opt.DefaultMaxManifestFileSize)
	opt.DefaultMaxManifestFileSize = 1

	dir, memory := t.TempDir(), storage.NewMemStorage()
	openFile := func() (*DB, error) { return OpenFile(dir, nil) }
	open := func() (*DB, error) { return Open(memory, nil) }

	for _, test := range []struct {
		name         string
		open, reopen func() (*DB, error)
	}{
		{"OpenFile", openFile, openFile},
		{"RecoverFile", func() (*DB, error) { return RecoverFile(dir, nil) }, openFile},
		{"Open", open, open},
		{"Recover", func() (*DB, error) { return Recover(memory, nil) }, open},
	} {
		db, err := test.open()
		require.NoError(t, err)
		var key []byte
		for i := range 2 {
			key = fmt.Appendf(nil, "%s/%d", test.name, i)
			tx, err := db.OpenTransaction()
			require.NoError(t, err)
			require.NoError(t, tx.Put(key, key, nil))
			require.NoError(t, tx.Commit())
		}
		require.NoError(t, db.Close())

		db, err = test.reopen()
		require.NoError(t, err)
		if got, err := db.Get(key, nil); !bytes.Equal(got, key) {
			t.Errorf("%s: the last committed key has %q: %v, want %q", test.name, got, err, key)
		}
		require.NoError(t, db.Close())
	}
}
