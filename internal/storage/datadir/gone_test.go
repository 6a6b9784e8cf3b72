package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestUpdateLeavesBareMountPointEmpty(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	d, err := Open(path, "/ip4/127.0.0.1/tcp/1", "")
	require.NoError(t, err)
	defer d.Close()
	require.NoError(t, errors.Join(d.CheckPresent(), os.Rename(path, path+".away"), os.Mkdir(path, 0o700)))
	if err := d.Update(func(i *Identity) { i.Start++ }); !errors.Is(err, ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
	require.NoError(t, os.Remove(path)) // fails unless it is empty
}
