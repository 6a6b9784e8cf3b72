package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// programs holds the paths of the binaries that run the systems.
type programs struct{ self, baseline string }

// buildPrograms finds this program, and builds the baseline under dir unless its commit is empty.
func buildPrograms(ctx context.Context, commit, dir string) (p programs, err error) {
	if p.self, err = os.Executable(); err != nil || commit == "" {
		return p, err
	}

	progress("build %s", commit)
	if p.baseline, err = buildBaseline(ctx, commit, filepath.Join(dir, "build")); err != nil {
		return p, fmt.Errorf("build the baseline %s: %w", commit, err)
	}
	return p, nil
}

func (p programs) of(s system) string {
	if s.baseline {
		return p.baseline
	}
	return p.self
}

// buildBaseline builds this checkout's benchmark against the library of another commit, and returns
// the path of the binary. Both sides of the comparison thus run the same workloads with the same Go
// version. The working directory must be bench/.
func buildBaseline(ctx context.Context, commit, dir string) (string, error) {
	dir, err := filepath.Abs(dir) //nolint:forbidigo // no data directory
	if err != nil {
		return "", err
	}
	tree, archive := filepath.Join(dir, "tree"), filepath.Join(dir, "tree.tar")
	modfile, program := filepath.Join(dir, "go.mod"), filepath.Join(dir, "bench")
	if err := os.MkdirAll(tree, 0o700); err != nil {
		return "", err
	}
	// Internal packages move between commits. The benchmark uses only freeport, which is copied
	// from this checkout.
	const freeport = "internal/rpc/freeport"
	for _, command := range [][]string{
		{"git", "-C", "..", "archive", "-o", archive, "--end-of-options", commit},
		{"tar", "-xf", archive, "-C", tree},
		{"mkdir", "-p", filepath.Join(tree, freeport)},
		{"cp", "-R", "../" + freeport + "/.", filepath.Join(tree, freeport)},
		{"cp", "go.mod", "go.sum", dir},
		{"go", "mod", "edit", "-replace", "github.com/skiffdb/skiff=" + tree, modfile},
		{"go", "build", "-tags=baseline", "-mod=mod", "-modfile", modfile, "-o", program, "."},
	} {
		if out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
			return "", fmt.Errorf("%s: %w", strings.Join(command, " "), errors.Join(err, errors.New(string(out))))
		}
	}
	return program, nil
}
