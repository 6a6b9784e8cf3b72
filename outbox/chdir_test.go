package outbox

import (
	"context"
	"errors"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// After a disk error the outbox reopens its directory, also if the program has changed its own.
func TestReopenAfterChdir(t *testing.T) {
	for _, dir := range []string{"events", ""} {
		t.Chdir(t.TempDir())
		b, err := Open(dir, func(context.Context) (*skiff.DB, error) { return nil, errOffline }, Options{})
		require.NoError(t, err)
		_, err = b.Put(t.Context(), []byte("before"))
		require.NoError(t, err)

		t.Chdir(t.TempDir())
		_ = b.spool.withDB(func(*leveldb.DB) error { return syscall.EIO })
		_, err = b.Put(t.Context(), []byte("after"))
		require.NoError(t, errors.Join(err, b.Close()))
	}
}
