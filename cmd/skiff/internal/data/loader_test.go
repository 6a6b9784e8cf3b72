package data

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/syndtr/goleveldb/leveldb"
)

func TestRetryableErrors(t *testing.T) {
	for kind, want := range map[error]bool{
		skiff.ErrUnknownOutcome: true, skiff.ErrNoLeader: true, skiff.ErrUnreachable: true, skiff.ErrNotRunning: true,
		skiff.ErrTooLarge: false, skiff.ErrPeerRefused: false, skiff.ErrFailed: false, leveldb.ErrClosed: false,
	} {
		if got := isRetryable(&skiff.Error{Op: "write", Kind: kind}); got != want {
			t.Errorf("isRetryable(%v) = %v, want %v", kind, got, want)
		}
	}
}

func TestReadErrorChoosesNoFormat(t *testing.T) {
	name := filepath.Join(t.TempDir(), "users.tsv")
	writeOnly, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	require.NoError(t, err)
	defer writeOnly.Close()

	if err := new(loadOptions).chooseFormat(writeOnly, name); err == nil {
		t.Error("the read error is ignored, so the file counts as JSON")
	}
}
