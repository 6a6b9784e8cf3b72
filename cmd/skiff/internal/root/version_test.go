package root

import (
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
)

func TestCommit(t *testing.T) {
	const skiff = "github.com/skiffdb/skiff"
	program := debug.Module{Path: "example.com/program", Version: "v0.0.0-20260102030405-ffffffffffff"}
	for name, test := range map[string]struct {
		info debug.BuildInfo
		want string
	}{
		"go build in a repository": {
			debug.BuildInfo{Main: debug.Module{Path: skiff, Version: "v0.0.0-20260102030405-0123456789ab"}},
			"0123456789ab",
		},
		"with changes": {
			debug.BuildInfo{Main: debug.Module{Path: skiff, Version: "v0.2.1-0.20260102030405-0123456789ab+dirty"}},
			"0123456789ab+dirty",
		},
		"go install of a release":  {debug.BuildInfo{Main: debug.Module{Path: skiff, Version: "v0.2.0"}}, "v0.2.0"},
		"go build -buildvcs=false": {debug.BuildInfo{Main: debug.Module{Path: skiff, Version: "(devel)"}}, ""},
		"as a dependency, also vendored": {
			debug.BuildInfo{Main: program, Deps: []*debug.Module{{Path: skiff, Version: "v0.0.0-20260102030405-0123456789ab"}}},
			"0123456789ab",
		},
		"replaced by another repository": {
			debug.BuildInfo{Main: program, Deps: []*debug.Module{{
				Path:    skiff,
				Version: "v0.2.0",
				Replace: &debug.Module{Path: "example.com/fork", Version: "v0.0.0-20260102030405-ba9876543210"},
			}}},
			"ba9876543210",
		},
		"replaced by a directory": {
			debug.BuildInfo{Main: program, Deps: []*debug.Module{{
				Path:    skiff,
				Version: "v0.2.0",
				Replace: &debug.Module{Path: "../skiff"},
			}}},
			"",
		},
	} {
		if got := commitOf(&test.info); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}

// A git archive stores the commit in a file, since Go finds no repository there.
func TestCommitOfAnArchive(t *testing.T) {
	t.Parallel()
	git := func(args ...string) string {
		out, err := exec.CommandContext(t.Context(), "git", args...).Output()
		if err != nil {
			t.Skipf("this is no clone: git %s: %v", strings.Join(args, " "), err)
		}
		return strings.TrimSpace(string(out))
	}
	head := git("rev-parse", "--short=12", "HEAD")
	if archive := git(
		"-C", "../../../..", "archive", "HEAD", "cmd/skiff/internal/root/commit.txt",
	); !strings.Contains(archive, "\x00"+head) {
		t.Errorf("an archive does not have the commit %s", head)
	}
	if got := archivedCommit(head + "0123456789\n"); got != head {
		t.Errorf("got %q, want %q", got, head)
	}
	if got := archivedCommit(archiveCommitFile); got != "" {
		t.Errorf("a clone has the commit of an archive, %q", got)
	}
}
