package repo_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const module = "github.com/skiffdb/skiff"

// Each package imports only the layers that internal/README.md allows. Tests may import anything.
func TestLayers(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	allowed := allowedImports(t)
	for _, line := range goList(t, "-f", "{{.ImportPath}} {{join .Imports \" \"}}", "./...") {
		paths := strings.Fields(line)
		from := layerOf(paths[0])
		if allowed[from] == nil {
			t.Errorf("%s is in no layer of internal/README.md", paths[0])
		}
		for _, path := range paths[1:] {
			if strings.HasPrefix(path, module) && !slices.Contains(allowed[from], layerOf(path)) {
				t.Errorf("%s imports %s, but %s may not import %s", paths[0], path, from, layerOf(path))
			}
		}
	}
}

// internal/README.md lists the packages of each folder, and no others.
func TestLayersListTheirPackages(t *testing.T) {
	enterRepository(t)
	var listed []string
	for _, row := range layerRows(t, 2) {
		for _, name := range quotedNames(row[1]) {
			listed = append(listed, "internal/"+row[0]+"/"+name)
		}
	}
	files, err := filepath.Glob("internal/*/*/*.go")
	require.NoError(t, err)
	var exist []string
	for _, file := range files {
		exist = append(exist, filepath.ToSlash(filepath.Dir(file)))
	}
	slices.Sort(listed)
	if exist = slices.Compact(exist); !slices.Equal(listed, exist) {
		t.Errorf("listed:\n%q\nexist:\n%q", listed, exist)
	}
}

// Only package testmode turns syncs off, and no package that users can import or build links it.
func TestOnlyTestsSkipSyncs(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	const testmode = "internal/testing/testmode"
	for _, line := range goList(t, "-f", "{{.ImportPath}} {{join .Deps \" \"}}", "./...") {
		paths := strings.Fields(line)
		dir := filepath.Join(".", strings.TrimPrefix(paths[0], module))
		if !strings.Contains(dir, "internal/") && slices.Contains(paths, module+"/"+testmode) {
			t.Errorf("%s links %s", paths[0], testmode)
		}
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		require.NoError(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			if dir != testmode && !strings.HasSuffix(file, "_test.go") && strings.Contains(string(source), ".SkipInTests") {
				t.Errorf("%s turns syncs off", file)
			}
		}
	}
}

// Every program that imports package skiff links these modules. Add a module only for a good
// reason.
func TestLinkedModules(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	want := strings.Fields(`
		github.com/KimMachineGun/automemlimit github.com/pbnjay/memory
		github.com/hashicorp/raft-boltdb/v2 github.com/boltdb/bolt
		github.com/fatih/color github.com/gofrs/flock github.com/golang/snappy
		github.com/hashicorp/go-hclog github.com/hashicorp/go-immutable-radix
		github.com/hashicorp/go-metrics github.com/hashicorp/go-msgpack/v2 github.com/hashicorp/golang-lru
		github.com/hashicorp/raft github.com/hashicorp/raft-wal github.com/ipfs/go-cid
		github.com/klauspost/cpuid/v2 github.com/mattn/go-colorable github.com/mattn/go-isatty
		github.com/mr-tron/base58 github.com/multiformats/go-base32 github.com/multiformats/go-base36
		github.com/multiformats/go-multiaddr github.com/multiformats/go-multibase
		github.com/multiformats/go-multihash github.com/multiformats/go-varint
		github.com/spaolacci/murmur3 github.com/syndtr/goleveldb github.com/vmihailenco/msgpack/v5
		github.com/vmihailenco/tagparser/v2 go.etcd.io/bbolt golang.org/x/crypto golang.org/x/exp
		golang.org/x/sync golang.org/x/sys golang.org/x/time lukechampine.com/blake3
	`)
	got := goList(t, "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}", ".")
	for _, m := range got {
		if !slices.Contains(want, m) {
			t.Fatalf("package skiff links %s", m)
		}
	}
	if len(got) == 0 {
		t.Error("go list names no modules")
	}
}

// allowedImports returns the layers that each layer may import, itself included.
func allowedImports(t *testing.T) map[string][]string {
	t.Helper()
	allowed := map[string][]string{}
	for _, row := range layerRows(t, 3) {
		layers := append(quotedNames(row[2]), row[0])
		if strings.HasSuffix(row[2], " may import") {
			for _, lower := range quotedNames(row[2]) {
				layers = append(layers, allowed[lower]...)
			}
		}
		allowed[row[0]] = layers
	}
	return allowed
}

// layerRows returns the rows of the table in internal/README.md that has the given number of
// columns.
func layerRows(t *testing.T, columns int) (rows [][]string) {
	t.Helper()
	page, err := os.ReadFile("internal/README.md")
	require.NoError(t, err)
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|(.*?) \\|$").FindAllStringSubmatch(string(page), -1) {
		if row := append([]string{m[1]}, strings.Split(m[2], "|")...); len(row) == columns {
			rows = append(rows, row)
		}
	}
	return rows
}

func quotedNames(cell string) (names []string) {
	for _, m := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(cell, -1) {
		names = append(names, m[1])
	}
	return names
}

func layerOf(importPath string) string {
	switch parts := strings.Split(strings.TrimPrefix(importPath, module), "/")[1:]; {
	case len(parts) == 0:
		return "root"
	case parts[0] == "internal":
		return parts[1]
	case parts[0] == "skifftest", parts[len(parts)-1] == "clitest":
		return "testing"
	}
	return "public"
}

// goList returns the non-empty lines that go list prints.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' })
}
