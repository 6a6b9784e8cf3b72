package statemachine

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The effect of an entry must not depend on a clock, the network or randomness, and the package
// must not import raft.
func TestImports(t *testing.T) {
	allowed := []string{"bytes", "encoding/binary", "errors", "fmt", "maps", "math/bits", "slices", "sync", "sync/atomic"}
	own := []string{
		"internal/statemachine/access", "internal/statemachine/command", "internal/statemachine/conflict",
		"internal/statemachine/indexing", "internal/statemachine/overlay", "internal/storage", "internal/storage/keyspace",
	}
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		require.NoError(t, err)
		for _, i := range f.Imports {
			path, err := strconv.Unquote(i.Path.Value)
			require.NoError(t, err)
			switch {
			case slices.Contains(allowed, path), strings.HasPrefix(path, "github.com/syndtr/goleveldb/"):
			case slices.Contains(own, strings.TrimPrefix(path, "github.com/skiffdb/skiff/")):
			default:
				t.Errorf("%s imports %s", name, path)
			}
		}
	}
}
