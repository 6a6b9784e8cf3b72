package root_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// --dir=~/data does not create a directory named "~", but uses it if it exists.
func TestTildeInFlag(t *testing.T) { // not in parallel: it changes the current directory
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ada")
	c := &clitest.CLI{}
	r := c.Run(t, "serve", "127.0.0.1:9490", "--dir=~/data")
	if want := "use --dir=/home/ada/data\n"; r.Code != 2 || !strings.Contains(r.Stderr, want) {
		t.Errorf("got %+v, want exit code 2 and %q in stderr", r, want)
	}
	if r := c.Run(t, "cert", "ca", "--dir=~"); r.Code != 2 {
		t.Errorf("--dir=~: got %+v, want exit code 2", r)
	}
	if _, err := os.Lstat("~"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("lstat ~: got %v, want %v", err, os.ErrNotExist)
	}

	require.NoError(t, os.MkdirAll(filepath.Join("~", "data"), 0o700))
	if r := c.Run(t, "cert", "ca", "--dir=~/data"); r.Code != 0 ||
		!strings.HasPrefix(r.Stderr, "warning: --dir=~/data is below the current directory") {
		t.Errorf("got %+v, want exit code 0 and a warning about --dir=~/data", r)
	}
	if _, err := os.Stat("~/data/ca.pem"); err != nil {
		t.Error(err)
	}
}
