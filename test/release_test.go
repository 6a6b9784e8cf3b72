package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/released"
)

// shell runs a script in a directory, and returns its output.
func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return string(out)
}

// The commands in CONTRIBUTING.md tag the released versions, and push one tag at a time, because
// GitHub starts no workflow for a push of more than three tags. A second run pushes nothing.
func TestTagsOfReleases(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	shell(t, "..", `
		git clone -q --shared --no-tags --bare . "$1/origin"
		git clone -q --shared --no-checkout "$1/origin" "$1/clone"
		cp CHANGELOG.md "$1/clone"
		mkdir -p "$1/origin/hooks"
		printf '#!/bin/sh\nwc -l >>../pushes\n' >"$1/origin/hooks/pre-receive"
		chmod +x "$1/origin/hooks/pre-receive"
		git -C "$1/clone" config user.name test
		git -C "$1/clone" config user.email test@example.com`, dir)
	for range 2 {
		shell(t, filepath.Join(dir, "clone"), block(t, "CONTRIBUTING.md", "git tag"))
	}
	var want strings.Builder
	for _, s := range released.States {
		fmt.Fprintf(&want, "v%s %s\n", s.Name, s.Commit)
	}
	if got := shell(t, dir, `git -C origin tag --sort=version:refname --format='%(refname:short) %(*objectname)'`); got != want.String() {
		t.Errorf("tags:\n%swant:\n%s", got, &want)
	}
	if got := strings.Fields(shell(t, dir, "cat pushes")); !slices.Equal(got, slices.Repeat([]string{"1"}, len(released.States))) {
		t.Errorf("tags per push: %v, want 1 in each of %d pushes", got, len(released.States))
	}
}

// The workflows use the latest patch release of the Go version in go.mod.
func TestWorkflowsUseLatestGo(t *testing.T) {
	t.Parallel()
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(source(t, "go.mod"))[1]
	files, err := os.ReadDir("../.github/workflows")
	if err != nil || len(files) == 0 {
		t.Fatalf("got the files %v, %v, want at least one", files, err)
	}
	for _, f := range files {
		text := source(t, ".github/workflows/"+f.Name())
		if !strings.Contains(text, `go-version: "`+version+`"`) || !strings.Contains(text, "check-latest: true") {
			t.Errorf("%s does not use the latest Go %s", f.Name(), version)
		}
	}
}

// go.mod retracts each range of versions in SECURITY.md.
func TestVulnerableVersionsAreRetracted(t *testing.T) {
	t.Parallel()
	ranges := regexp.MustCompile(`(?m)^\| ([\d.]+) to ([\d.]+) \|`).FindAllStringSubmatch(source(t, "SECURITY.md"), -1)
	if len(ranges) == 0 {
		t.Fatal("SECURITY.md names no versions")
	}
	module := strings.Join(strings.Fields(shell(t, "..", "go mod edit -json")), " ")
	for _, r := range ranges {
		if !strings.Contains(module, fmt.Sprintf(`"Low": "v%s", "High": "v%s"`, r[1], r[2])) {
			t.Errorf("go.mod does not retract %s to %s", r[1], r[2])
		}
	}
}

// The archive contains the files that the installation steps need, and the licenses from
// subdirectories of modules. scripts/release builds only commits, so this tests HEAD, without
// uncommitted changes.
func TestReleaseArchive(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("scripts/release needs GNU tar")
	}
	dir := t.TempDir()
	shell(t, "..", `git clone -q --shared . "$1"`, dir)
	shell(t, dir, `scripts/release "$1" "linux/$2"; tar -xzf dist/*.tar.gz -C dist`, skiff.Version, runtime.GOARCH)
	unpacked := filepath.Join(dir, "dist", "skiff-"+skiff.Version+"-linux-"+runtime.GOARCH)
	for _, name := range []string{
		"README.md", "CHANGELOG.md", "docs/deployment.md", "deploy/skiff.service", "licenses/LICENSE",
		"licenses/github.com/hashicorp/raft/LICENSE",
		"licenses/github.com/prometheus/client_golang/internal/github.com/golang/gddo/LICENSE",
	} {
		if _, err := os.Stat(filepath.Join(unpacked, name)); err != nil {
			t.Error(err)
		}
	}
	want(t, exec.Command(filepath.Join(unpacked, "skiff"), "version"), skiff.Version)
	checkArchiveLinks(t, unpacked, dir)
}

// checkArchiveLinks checks that each relative link in an unpacked archive has its target there, and
// that each link to the released commit has its target in the checkout.
func checkArchiveLinks(t *testing.T, archive, checkout string) {
	t.Helper()
	commit := strings.TrimSpace(shell(t, checkout, "git rev-parse --short=12 HEAD"))
	code := regexp.MustCompile("(?sm)^ *```.*?^ *```|`[^`]+`")
	link := regexp.MustCompile(`\]\(([^)#\s]+)`)
	for page := range strings.FieldsSeq(shell(t, archive, `find . -name '*.md' ! -path './licenses/*'`)) {
		text := shell(t, archive, `cat "$1"`, page)
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(text, ""), -1) {
			target := filepath.Join(archive, filepath.Dir(page), m[1])
			if path, ok := strings.CutPrefix(m[1], "https://github.com/skiffdb/skiff/blob/"+commit); ok {
				target = filepath.Join(checkout, path)
			} else if strings.Contains(m[1], "://") {
				continue
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s has a dead link to %s", page, m[1])
			}
		}
	}
}

// README's commands pin a commit from a git URL, and another machine can load all packages. Git
// maps the URL to this repository, so the test uses HEAD, without uncommitted changes.
func TestPinnedCommit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	commit := strings.TrimSpace(shell(t, "..", `
		git init -q --bare "$1/skiff"
		git push -q "$1/skiff" HEAD:refs/heads/main
		git rev-parse --short=8 HEAD`, dir))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(block(t, "README.md", "package main")), 0o600))
	// The local module cache serves the dependencies. Each simulated machine starts with its own
	// empty cache.
	const machine = `
		export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$1/.insteadOf" GIT_CONFIG_VALUE_0=https://git.example/team/
		export GOPROXY="file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)" GOSUMDB=off GOWORK=off GOFLAGS="-modcacherw"
		export GOMODCACHE="$1/$2.cache"
		mkdir "$1/$2" && cd "$1/$2"
`

	// As in README, the program is added after the commit is pinned.
	pin := strings.Replace(block(t, "README.md", "go mod edit"), "COMMIT", commit, 1)
	steps := "go mod init service\n" + pin + "cp ../main.go .\ngo mod tidy\ncat go.mod"
	if module := shell(t, dir, machine+steps, dir, "developer"); !strings.Contains(module, "-"+commit) {
		t.Errorf("go.mod does not pin %s:\n%s", commit, module)
	}

	shell(t, dir, machine+"cp ../developer/* . && GOPRIVATE=git.example go list -deps", dir, "ci")
}
