package storage

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// keysAfterReopening writes large batches to a goleveldb, closes it, opens it again, and returns
// how many of n keys are left.
func keysAfterReopening(t *testing.T, o *opt.Options, n int) int {
	t.Helper()
	stor := storage.NewMemStorage()
	db, err := leveldb.Open(stor, o)
	require.NoError(t, err)
	value := make([]byte, 300)
	for i := 0; i < n; {
		b := new(leveldb.Batch)
		for ; i < n && b.Len() < 50; i++ {
			b.Put(fmt.Appendf(nil, "%06d", i), value)
		}
		require.NoError(t, db.Write(b, nil))
	}
	require.NoError(t, db.Close())

	db, err = leveldb.Open(stor, o)
	require.NoError(t, err)
	defer db.Close()
	found := 0
	for i := range n {
		switch has, err := db.Has(fmt.Appendf(nil, "%06d", i), nil); {
		case err != nil:
			t.Fatal(err)
		case has:
			found++
		}
	}
	return found
}

// This test shows why options sets MaxManifestFileSize. When the manifest exceeds that size,
// goleveldb writes a new manifest without the record that is being committed, and so with an old
// sequence number. After a clean close and reopen, committed keys with higher sequence numbers are
// lost. If plain goleveldb no longer loses them, the workaround can be removed.
func TestManifestRotationLosesKeys(t *testing.T) {
	const n = 1000
	user := &opt.Options{WriteBuffer: 4 << 10, MaxManifestFileSize: 100}
	if found := keysAfterReopening(t, user, n); found < n {
		t.Logf("plain goleveldb: %d of %d keys are left", found, n)
	} else {
		t.Logf("plain goleveldb lost no keys this time")
	}

	ours := effectiveOptions(user)
	ours.DisableLargeBatchTransaction = false // the limit alone is enough
	if found := keysAfterReopening(t, ours, n); found != n {
		t.Errorf("with our limit %d of %d keys are left, want all", found, n)
	}
	ours = effectiveOptions(user)
	if found := keysAfterReopening(t, ours, n); found != n {
		t.Errorf("with our options %d of %d keys are left, want all", found, n)
	}
}

func TestOptionsThatTheStateDependsOn(t *testing.T) {
	for name, user := range map[string]*opt.Options{
		"none":  nil,
		"zero":  {},
		"small": {MaxManifestFileSize: 1, WriteBuffer: 1 << 20},
	} {
		before := opt.Options{}
		if user != nil {
			before = *user
		}

		o := effectiveOptions(user)
		if o.GetMaxManifestFileSize() != math.MaxInt64 {
			t.Errorf("%s: MaxManifestFileSize is %d, want math.MaxInt64", name, o.GetMaxManifestFileSize())
		}
		if !o.GetDisableLargeBatchTransaction() {
			t.Errorf("%s: large batches do not go through the journal", name)
		}
		if !o.GetBlockCacheEvictRemoved() {
			t.Errorf("%s: blocks of removed tables stay in the cache", name)
		}

		if user != nil && !reflect.DeepEqual(*user, before) {
			t.Errorf("%s: the user's options were changed", name)
		}
		if user != nil && o.WriteBuffer != user.WriteBuffer {
			t.Errorf("%s: WriteBuffer is %d, want %d", name, o.WriteBuffer, user.WriteBuffer)
		}
	}
}

// Only one process at a time can open a state on disk.
func TestStateIsLocked(t *testing.T) {
	dir := t.TempDir()
	newStore(t, dir)
	if _, err := openDir(dir, nil); err == nil || errors.Is(err, ErrCorrupt) {
		t.Errorf("a second Open: %v, want an error other than ErrCorrupt", err)
	}
}

// openDir opens the store in the directory path, and creates it if necessary.
func openDir(path string, o *opt.Options) (*Store, error) {
	return Open(dirRoot(filepath.Dir(path)), filepath.Base(path), o)
}
