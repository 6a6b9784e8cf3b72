package clock

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// losesMonotonic lists the methods of time.Time that return the wall clock's time, or a time
// without its monotonic reading.
var losesMonotonic = []string{
	"Unix", "UnixMilli", "UnixMicro", "UnixNano", "UTC", "Local", "In", "AddDate", "Date", "Clock",
	"Hour", "Minute", "Second", "Nanosecond", "MarshalBinary", "GobEncode",
}

// readsWallClock lists the files that may read the wall clock, each with the reason.
var readsWallClock = map[string]string{
	"internal/membership/alone.go": "how long a directory was not in use: " +
		"a wrong clock costs the only member an election timeout",
	"internal/node/repair/record.go": "repairs within a day, across restarts: a wrong clock allows one more, or one less",
	"internal/node/repair/scrub.go": "when the next table is due after a restart: " +
		"a wrong clock moves that by at most the interval",
	"internal/membership/start.go":           "the same",
	"internal/addon/records/json.go":         "prints times for users",
	"internal/addon/records/record.go":       "the same",
	"db_expiry.go":                           "converts and prints the deadlines that users pass or get",
	"internal/kv/session/sequencer.go":       "one of several sources of a random number",
	"internal/base/dedup/dedup.go":           "the same",
	"internal/addon/once/once.go":            "stores a time of the cluster's clock",
	"internal/addon/importleveldb/source.go": "times of files, which are only compared for equality",
}

// The wall clock can be set by hours while nodes run. The library must not depend on it: it
// compares only results of time.Now, which have monotonic readings. Package clock reads the wall
// clock for the stamps of log entries, and for the downtime of keys with a TTL.
func TestNothingDependsOnTheWallClock(t *testing.T) {
	files := token.NewFileSet()
	t.Chdir(golden.Path("."))
	for _, path := range librarySources(t) {
		f, err := parser.ParseFile(files, path, nil, 0)
		require.NoError(t, err)
		if filepath.ToSlash(filepath.Dir(path)) == "internal/base/clock" || readsWallClock[filepath.ToSlash(path)] != "" {
			continue
		}
		ast.Inspect(f, func(n ast.Node) bool {
			s, ok := n.(*ast.SelectorExpr)
			if !ok || !slices.Contains(losesMonotonic, s.Sel.Name) {
				return true
			}
			if pkg, ok := s.X.(*ast.Ident); ok && pkg.Name == "time" {
				return true // time.Second and the like; time.Unix(1, 0) is a deadline in the past on any clock
			}
			t.Errorf("%s: %s reads the wall clock", files.Position(n.Pos()), s.Sel.Name)
			return true
		})
	}
}

// librarySources returns the source files of the library, without tests and test helpers.
func librarySources(t *testing.T) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if path == "." || path == "internal" || strings.HasPrefix(path, "internal/") {
				return nil
			}
			return fs.SkipDir
		}
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil || len(paths) < 50 {
		t.Fatalf("found %d source files, %v, want at least 50", len(paths), err)
	}
	return paths
}
