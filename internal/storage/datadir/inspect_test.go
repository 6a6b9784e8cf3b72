package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestHold(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node")
	d, err := Open(dir, "/ip4/127.0.0.1/tcp/1", "bolt")
	require.NoError(t, err)
	var inUse *InUseError
	if _, err := Hold(dir); !errors.As(err, &inUse) {
		t.Errorf("of an open directory: %v, want an InUseError", err)
	}
	require.NoError(t, d.Close())

	before, err := os.ReadFile(filepath.Join(dir, lockName))
	require.NoError(t, err)
	for range 2 { // two holders at the same time
		release, err := Hold(dir)
		require.NoError(t, err)
		defer func() {
			if err := release(); err != nil {
				t.Error(err)
			}
		}()
	}

	if _, err := Open(dir, "/ip4/127.0.0.1/tcp/1", "bolt"); !errors.As(err, &inUse) {
		t.Errorf("of a directory that is held: %v, want an InUseError", err)
	}
	if after, err := os.ReadFile(filepath.Join(dir, lockName)); err != nil || string(after) != string(before) {
		t.Errorf("the lock file was %q and is %q, %v", before, after, err)
	}
}

func TestHoldACopy(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, identityName), []byte("{}"), 0o600))
	release, err := Hold(dir)
	require.NoError(t, err)
	if err := release(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir, lockName)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a lock file was made: %v", err)
	}
	if _, err := Hold(filepath.Join(dir, "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("of no directory: %v, want fs.ErrNotExist", err)
	}
	require.NoError(t, os.Rename(filepath.Join(dir, identityName), filepath.Join(dir, "other")))
	if _, err := Hold(dir); !errors.Is(err, ErrForeign) {
		t.Errorf("of something else's directory: %v, want ErrForeign", err)
	}
}

func TestReadIdentity(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, identityName)
	if _, err := ReadIdentity(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("of nothing: %v, want fs.ErrNotExist", err)
	}

	d, err := Open(dir, "/ip4/127.0.0.1/tcp/1", "wal")
	require.NoError(t, err)
	want := d.Identity()
	require.NoError(t, d.Close())
	if got, err := ReadIdentity(dir); err != nil || got != want {
		t.Errorf("%+v, %v, want %+v", got, err, want)
	}

	other := want
	other.Format++
	data, err := encode(other)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, data, 0o600))
	var mismatch *MismatchError
	if _, err := ReadIdentity(dir); !errors.As(err, &mismatch) || mismatch.Field != "format" {
		t.Errorf("of another format: %v, want a MismatchError of the format", err)
	}

	require.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))
	var damaged *CorruptError
	if _, err := ReadIdentity(dir); !errors.As(err, &damaged) || damaged.File != file {
		t.Errorf("of a damaged file: %v, want a CorruptError for %s", err, file)
	}
}
