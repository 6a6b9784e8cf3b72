package imports

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// The import line, before and after.
const (
	before = "github.com/syndtr/goleveldb/leveldb"
	after  = "github.com/skiffdb/skiff/leveldb"
)

// copyModule copies a module to a directory of the test. It skips the test if the module proxy does not have it.
func copyModule(t *testing.T, module string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", module)
	out, err := cmd.Output()
	var cached struct{ Dir, Error string }
	if err := errors.Join(err, json.Unmarshal(out, &cached)); err != nil {
		t.Skipf("the module proxy does not have %s: %v\n%s", module, err, cached.Error)
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(cached.Dir)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// useSkiff rewrites the imports of a module, and makes the tests of one package call
// ReplicateFromEnv, as a main function would.
func useSkiff(t *testing.T, module, dir string) {
	t.Helper()
	changed := 0
	err := filepath.WalkDir(module, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || filepath.Ext(path) != ".go" {
			return err
		}

		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		rewritten, err := changeImport(path, source)
		if err != nil || bytes.Equal(source, rewritten) {
			return err
		}

		changed++
		return os.WriteFile(path, rewritten, 0o600)
	})

	if err != nil {
		t.Fatal(err)
	}
	if changed == 0 {
		t.Errorf("nothing in the module imports %s", before)
	}

	name := strings.TrimSpace(command(t, dir, "go", "list", "-find", "-e", "-f", "{{.Name}}", "."))
	replicate := "package " + name + "\n\nimport replicated " + strconv.Quote(after) + `

func init() {
	if err := replicated.ReplicateFromEnv(); err != nil {
		panic(err)
	}
}
`
	if err := os.WriteFile(filepath.Join(dir, "replicate_test.go"), []byte(replicate), 0o600); err != nil {
		t.Fatal(err)
	}
	checkout, err := filepath.Abs("../..") //nolint:forbidigo // go test sets $PWD to the package's directory
	if err != nil {
		t.Fatal(err)
	}
	command(t, module, "go", "mod", "edit", "-require=github.com/skiffdb/skiff@v0.0.0", "-replace=github.com/skiffdb/skiff="+checkout)
}

// changeImport changes the path in the import line of goleveldb, and nothing else.
func changeImport(name string, source []byte) ([]byte, error) {
	if !bytes.Contains(source, []byte(strconv.Quote(before))) {
		return source, nil
	}
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.ImportsOnly)
	if err != nil {
		return nil, err
	}
	for _, line := range file.Imports {
		if line.Path.Value == strconv.Quote(before) {
			start, end := files.Position(line.Path.Pos()).Offset, files.Position(line.Path.End()).Offset
			return append(append(source[:start:start], strconv.Quote(after)...), source[end:]...), nil
		}
	}
	return source, nil
}

func build(t *testing.T, dir, name string) string {
	t.Helper()
	binary := filepath.Join(dir, name)
	// -trimpath lets the build cache reuse the packages, although the directory changes.
	command(t, dir, "go", "test", "-c", "-trimpath", "-vet=off", "-mod=mod", "-o", binary, ".")
	return binary
}

func command(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, messages.String())
	}
	return string(out)
}
