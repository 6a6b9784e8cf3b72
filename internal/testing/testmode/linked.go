package testmode

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// EnterLinkedDir changes to app/current, a link to app/releases/1, and sets $PWD as a shell does. It
// returns what ".." means to the operating system, and what it means as text.
func EnterLinkedDir(t *testing.T) (actual, lexical string) {
	t.Helper()
	app, err := filepath.EvalSymlinks(t.TempDir())
	current := filepath.Join(app, "current")
	if err := errors.Join(
		err,
		os.MkdirAll(filepath.Join(app, "releases", "1"), 0o700),
		os.Symlink("releases/1", current),
	); err != nil {
		t.Skipf("no symbolic links here: %v", err)
	}
	t.Chdir(current)
	return filepath.Join(app, "releases"), app
}
