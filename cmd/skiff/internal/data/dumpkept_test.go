package data_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The cluster is rolled back, and the nightly job runs.
func TestFileWithAHigherVersionIsKept(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, command := range []string{"backup", "dump"} {
		t.Run(command, func(t *testing.T) {
			withUndoSite(t, func(s *undoSite) {
				s.whileStopped(s.CopyDisk)
				for i := range 100 {
					s.write(fmt.Sprint("k", i, "=x"))
				}
				s.want(0, "", command, "")
				s.want(0, "", command, "")

				s.whileStopped(s.PutBackDisk)
				s.want(0, "may have been rolled back", command, "")
				s.want(0, "", command, "")
				if kept, _ := filepath.Glob(s.backup + ".kept-*"); len(kept) != 1 {
					s.t.Errorf("the kept files are %q, want one", kept)
				}
			})
		})
	}
}
