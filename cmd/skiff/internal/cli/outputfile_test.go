package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/storage/outfile"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// NFS reports a full disk only when a file is synced.
func TestCommitAllReplacesNothingIfASyncFails(t *testing.T) {
	dir := t.TempDir()
	key, err := CreateOutput(filepath.Join(dir, "key"))
	require.NoError(t, err)
	cert, err := CreateOutput(filepath.Join(dir, "cert"))
	require.NoError(t, err)
	require.NoError(t, cert.Close()) // so that its sync fails

	err = outfile.CommitAll(key, cert)
	if files, _ := os.ReadDir(dir); err == nil || len(files) > 0 {
		t.Errorf("got %v and the files %v, want an error and no file", err, files)
	}
}
