package root_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// If a build does not know its commit, "version" explains how to set it, for bug reports.
func TestUnknownCommit(t *testing.T) {
	t.Parallel()
	r := (&clitest.CLI{}).Run(t, "version")
	if _, commit, _ := strings.Cut(strings.TrimSpace(r.Stdout), " commit "); commit != "unknown" { // in an archive, or with -buildvcs=true
		t.Skipf("this test was built from %s", commit)
	}
	if r.Code != 0 || !strings.HasSuffix(r.Stdout, " commit unknown\n") || !strings.Contains(r.Stderr, "-X main.commit=") {
		t.Errorf("got %+v, want exit code 0, \"commit unknown\" in stdout and \"-X main.commit=\" in stderr", r)
	}
}
