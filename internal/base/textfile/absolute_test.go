package textfile

import (
	"errors"
	"os"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestAbsolute(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, errors.Join(os.MkdirAll("a/b", 0o700), os.Symlink("a/b", "link"),
		os.WriteFile("file", []byte("outer"), 0o600), os.WriteFile("a/file", []byte("inner"), 0o600)))
	contents := map[string]string{Absolute("file"): "outer", Absolute("link/../file"): "inner"}
	t.Chdir("/")
	for name, want := range contents {
		if got, err := Read(name); string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	if got := Absolute(""); got != "" {
		t.Errorf("got %q, want the empty name", got)
	}
}
