package backup_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The example's restored node waits for seconds before it serves. So the example has no "Output"
// comment, and runs here on a fake clock. The test is not parallel, because it replaces os.Stdout.
func TestExample(t *testing.T) {
	out, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	require.NoError(t, err)
	defer out.Close()

	clustertest.Bubble(t, func(*testing.T) {
		stdout := os.Stdout
		defer func() { os.Stdout = stdout }()
		os.Stdout = out
		Example()
	})

	got, err := os.ReadFile(out.Name())
	require.NoError(t, err)
	if want := "backed up: true\nbacked up again: false\nrestored: Ada <nil>\n"; string(got) != want {
		t.Errorf("the example prints %q, want %q", got, want)
	}
}
