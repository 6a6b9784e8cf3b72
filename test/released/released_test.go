package released

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The sources of each released version are complete, and declare that version.
func TestSources(t *testing.T) {
	for _, s := range States {
		version, err := os.ReadFile(filepath.Join(Sources(t, s), "stats.go"))
		require.NoError(t, err)
		if want := `Version = "` + s.Name + `"`; !strings.Contains(string(version), want) {
			t.Errorf("stats.go of %s, commit %s, lacks %s", s.Name, s.Commit, want)
		}
	}
}
