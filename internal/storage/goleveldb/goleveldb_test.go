package goleveldb

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestSafeOptions(t *testing.T) {
	for _, test := range []struct {
		user *opt.Options
		want int64
	}{
		{nil, math.MaxInt64},
		{&opt.Options{}, math.MaxInt64},
		{&opt.Options{MaxManifestFileSize: -1}, math.MaxInt64}, // goleveldb's default, too
		{&opt.Options{MaxManifestFileSize: 1 << 30}, 1 << 30},
	} {
		got := withWorkarounds(test.user)
		if got.MaxManifestFileSize != test.want || !got.BlockCacheEvictRemoved {
			t.Errorf("%+v becomes %+v, want MaxManifestFileSize %d and BlockCacheEvictRemoved",
				test.user, got, test.want)
		}
		if got == test.user {
			t.Errorf("the caller's options were changed: %+v", got)
		}
	}
}

// No other code in the module opens a goleveldb database. Examples cannot import this package, so
// they set the option themselves.
func TestNoOtherCodeOpensGoleveldb(t *testing.T) {
	here, err := os.Getwd()
	require.NoError(t, err)
	root := here
	for !isModule(root) {
		root = filepath.Dir(root)
	}
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == here || path != root && isModule(path)):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := os.ReadFile(path)
		if strings.HasPrefix(path, filepath.Join(root, "examples")) &&
			strings.Contains(string(source), "MaxManifestFileSize: math.MaxInt64") {
			return nil
		}
		for _, name := range openers(t, source) {
			t.Errorf("%s uses leveldb.%s; use this package", path, name)
		}
		return err
	})
	require.NoError(t, err)
	own, err := os.ReadFile("goleveldb.go")
	if found := openers(t, own); err != nil || !slices.Equal(found, []string{"Open", "Recover"}) {
		t.Errorf("the check finds %q in this package: %v, want Open and Recover", found, err)
	}
}

func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}

// openers returns the goleveldb functions for opening a database that a source file refers to.
func openers(t *testing.T, source []byte) (names []string) {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	require.NoError(t, err)
	var local string
	for _, spec := range file.Imports {
		if spec.Path.Value == `"github.com/syndtr/goleveldb/leveldb"` {
			local = "leveldb"
			if spec.Name != nil {
				local = spec.Name.Name
			}
		}
	}
	for node := range ast.Preorder(file) {
		if s, ok := node.(*ast.SelectorExpr); ok && slices.Contains([]string{"Open", "OpenFile", "Recover", "RecoverFile"}, s.Sel.Name) {
			if x, ok := s.X.(*ast.Ident); ok && x.Name == local {
				names = append(names, s.Sel.Name)
			}
		}
	}
	return names
}
