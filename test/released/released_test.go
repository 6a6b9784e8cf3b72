package released

import (
	"strings"
	"testing"
)

// The sources of each released version declare that version. TestAPI shows that they are complete.
func TestSources(t *testing.T) {
	for _, s := range States {
		version := git(t, "show", s.Commit+":stats.go")
		if want := `Version = "` + s.Name + `"`; !strings.Contains(version, want) {
			t.Errorf("stats.go of %s, commit %s, lacks %s", s.Name, s.Commit, want)
		}
	}
}
