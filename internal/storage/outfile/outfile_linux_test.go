package outfile

import (
	"os"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A file can be replaced where chmod fails, as on an SMB share. In /proc it fails even for root.
func TestCopyModeWhereModesAreFixed(t *testing.T) {
	f, err := os.Open("/proc/self/status")
	require.NoError(t, err)
	defer f.Close()
	old, err := f.Stat()
	require.NoError(t, err)

	require.NoError(t, (&File{File: f}).copyOwnerAndMode(old))
}
