package leveldb

import (
	"errors"
	"os"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The drop-in finds the data that goleveldb has stored under the same path.
func TestOpenBehindLinkedWorkingDirectory(t *testing.T) {
	testmode.EnterLinkedDir(t)
	clustertest.Bubble(t, func(t *testing.T) {
		plain, err := goleveldb.OpenFile("../db", nil)
		require.NoError(t, err)
		require.NoError(t, errors.Join(plain.Put([]byte("k"), []byte("v"), nil), plain.Close()))

		const address = "/ip4/10.0.0.1/tcp/9163"
		r, err := newReplica(address, skiff.Options{Dir: "../cluster", Transport: memnet.New().Host(address)}, nil)
		require.NoError(t, err)
		db, err := r.openFile("../db", nil)
		require.NoError(t, err)
		defer db.Close()

		if value, err := db.Get([]byte("k"), nil); string(value) != "v" {
			t.Errorf("got %q, %v; want v", value, err)
		}
	})
}

// A path and its entry in Config.Local are compared alike, whichever of them exists.
func TestStaysLocalBehindLinkedWorkingDirectory(t *testing.T) {
	actual, lexical := testmode.EnterLinkedDir(t)
	require.NoError(t, os.Mkdir(lexical+"/cache", 0o700))
	for _, local := range []string{"../cache", lexical + "/cache", actual + "/cache", "../cache/db"} {
		r, err := newReplica("10.0.0.1", skiff.Options{Dir: t.TempDir()}, []string{local})
		require.NoError(t, err)
		if !r.staysLocal("../cache/db") {
			t.Errorf("../cache/db is replicated, although %s is local", local)
		}
	}
}
