package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// binary holds the directory of the skiff binary, once it is built.
var binary struct {
	sync.Mutex
	dir string
}

// Binary returns the path of the skiff binary. The first call builds it from the sources of the
// module under test, with the race detector if this program uses it.
func Binary() (string, error) {
	binary.Lock()
	defer binary.Unlock()
	if binary.dir == "" {
		dir, err := os.MkdirTemp("", "skiff-test-")
		if err != nil {
			return "", fmt.Errorf("build skiff: %w", err)
		}
		if err := build(filepath.Join(dir, "skiff")); err != nil {
			return "", errors.Join(err, os.RemoveAll(dir))
		}
		binary.dir = dir
	}
	return filepath.Join(binary.dir, "skiff"), nil
}

// BuildWithin builds a program of this module against the sources of another version of Skiff.
// program is the directory of its main package. It is copied into sources, so it uses that
// version's packages and dependencies. "" means that version's skiff command.
func BuildWithin(sources, program, path string) error {
	name := "skiff"
	if program != "" {
		name = filepath.Base(program)
		if err := os.CopyFS(filepath.Join(sources, "cmd", name), os.DirFS(program)); err != nil {
			return fmt.Errorf("build %s for another state: %w", name, err)
		}
	}
	// -trimpath lets the build cache reuse the packages, although the directory changes.
	return Build(sources, "./cmd/"+name, path, "-trimpath")
}

// Build builds a program in the module of a directory.
func Build(dir, program, path string, flags ...string) error {
	cmd := exec.Command("go", append(append([]string{"build", "-o", path}, flags...), program)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s in %s: %w: %s", program, dir, err, out)
	}
	return nil
}

// RemoveBinary removes the binary that Binary built.
func RemoveBinary() error {
	binary.Lock()
	defer binary.Unlock()
	dir := binary.dir
	binary.dir = ""
	if dir == "" {
		return nil
	}
	return os.RemoveAll(dir)
}

func build(path string) error {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/skiffdb/skiff").Output()
	if err != nil {
		return fmt.Errorf("look for the sources of skiff: %w", err)
	}
	var flags []string
	if Race {
		flags = []string{"-race"}
	}
	return Build(strings.TrimSpace(string(root)), "./cmd/skiff", path, flags...)
}
