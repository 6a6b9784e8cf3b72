package root_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node has started on an empty disk, and the nightly job runs.
func TestFileOfAnotherClusterIsKept(t *testing.T) {
	t.Parallel()
	lost, empty := clitest.Single(t), clitest.Single(t)
	lost.OK(t, "put", "k", "v")

	for _, test := range []struct{ first, second string }{
		{first: "backup", second: "backup"},
		{first: "dump", second: "dump"},
		{first: "dump --gzip --format tsv", second: "dump"},
		{first: "dump", second: "backup"},
	} {
		file := filepath.Join(t.TempDir(), "nightly")
		for range 2 {
			lost.OK(t, append(strings.Fields(test.first), file)...)
		}
		good, err := os.ReadFile(file)
		require.NoError(t, err)

		r := empty.Run(t, test.second, file)
		empty.OK(t, test.second, file)
		kept, _ := filepath.Glob(file + ".kept-*")
		if r.Code != 0 || len(kept) != 1 || !strings.Contains(r.Stderr, kept[0]) {
			t.Fatalf("%+v: got %+v and the files %q, want one kept file, which the command names", test, r, kept)
		}
		if got, err := os.ReadFile(kept[0]); string(got) != string(good) {
			t.Errorf("%+v: the kept file differs from the last good one: %v", test, err)
		}
	}
}
