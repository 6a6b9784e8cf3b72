package released_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These checks run the skiff command, so they use real sockets and the real clock. Nothing in their
// samples expires.

// A success of "skiff lock --once" keeps the next command from running.
func checkOnce(t *testing.T, s *sample) {
	const century = "876000h" // the sample is recent at any date
	node := s.serve(t)

	s.run(t, node, "lock", "nightly", "--once", century, "--", "touch", "ran")
	_, err := os.Stat(s.path("ran"))
	wantError(t, "the command's file", err, fs.ErrNotExist)

	s.run(t, node, "lock", "other", "--once", century, "--", "touch", "ran")
	_, err = os.Stat(s.path("ran"))
	wantError(t, "the command's file, under another lock", err, nil)
}

// Dumps in both formats restore their keys byte for byte.
func checkDumps(t *testing.T, s *sample) {
	node := s.serve(t)

	for _, format := range []string{"jsonl", "tsv"} {
		require.NoError(t, clustertest.Wipe(node.DB()))
		s.run(t, node, "load", "dump."+format)
		clustertest.WantPairs(t, node.DB(), nil, "binary\x00\xff=\xfe\x01", "empty=", "text\t\"é\"=a\\b\r\n")
	}
}

// "skiff load --resume" continues after the lines that its state file has recorded.
func checkResumeFile(t *testing.T, s *sample) {
	node := s.serve(t)
	db := node.DB()

	// The state file has the absolute path of the input, which has moved.
	state, err := os.ReadFile(s.path("load.state"))
	require.NoError(t, err)
	moved := strings.Replace(string(state), fact[string](t, s, "input"), s.path("input.tsv"), 1)
	require.NoError(t, os.WriteFile(s.path("load.state"), []byte(moved), 0o600))

	clustertest.MustPut(t, db, "a", "newer")
	s.run(t, node, "load", s.path("input.tsv"), "--format", "tsv", "--resume", "load.state")
	clustertest.WantPairs(t, db, nil, "a=newer", "b=v", "c="+strings.Repeat("x", 2000), "d=v")
}

// "skiff load --leveldb" continues after the checkpoint that is stored in the cluster.
func checkImport(t *testing.T, s *sample) {
	node := s.serve(t)
	db := node.DB()

	// The import identifies the files by their modification times, which extract does not set.
	modified := fact[time.Time](t, s, "modified")
	files, err := filepath.Glob(s.path("source/*"))
	require.NoError(t, err)
	for _, file := range files {
		require.NoError(t, os.Chtimes(file, modified, modified))
	}

	clustertest.MustPut(t, db, "a", "newer")
	s.run(t, node, "load", "--leveldb", "source", "--name", "source")
	clustertest.WantValue(t, db, "a", "newer")
	wantEqual(t, "number of keys", len(clustertest.KeysOf(t, db, nil)), 5)
}

// "skiff undo" completes an interrupted plan. It can also make a new plan from the old backup and
// log.
func checkUndoPlan(t *testing.T, s *sample) {
	node := s.serve(t)
	db, mistake := node.DB(), fmt.Sprint(fact[uint64](t, s, "mistake"))

	out := s.run(t, node, "undo", "backup.skiff", "--from", mistake, "--plan", "new.undo", "--dry-run", "-o", "jsonl")
	wantEqual(t, "keys that a new plan restores", strings.Count(out, `"restore"`), 2)

	// The interrupted undo has restored this key, so a new deletion is not part of the mistake.
	require.NoError(t, db.Delete([]byte("deleted"), nil))
	// Without the backup, only the plan has the earlier values.
	require.NoError(t, os.Remove(s.path("backup.skiff")))
	s.run(t, node, "undo", "backup.skiff", "--from", mistake, "--yes")

	pairs, err := keptPairs(db, "")
	require.NoError(t, err)
	wantEqual(t, "the large value is restored", pairs["large"] == strings.Repeat("x", 1<<20), true)
	delete(pairs, "large")
	wantEqual(t, "the other keys", pairs, map[string]string{"overwritten": "right"})
}

// serve starts the sample's node at a free port, because its own may be in use.
func (s *sample) serve(t *testing.T) *skiff.Node {
	return ready(t, launchNode(t, clustertest.FreeAddresses(t, 1)[0], skiff.Options{
		Dir:       s.path("node"),
		MovedFrom: fact[string](t, s, "node"),
	}))
}

// run runs the skiff command against a node, in the sample's directory. It returns the output.
func (s *sample) run(t *testing.T, node *skiff.Node, args ...string) string {
	t.Helper()
	testmode.OnlyFull(t) // the build takes seconds
	program, err := s.command()
	require.NoError(t, err)

	cmd := exec.CommandContext(clustertest.Context(t), program, args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "SKIFF_NODES=" + node.Address()}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("skiff %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// commandBuilder returns a function that builds the skiff command at its first call, and returns
// its path. The command exists until t ends.
func commandBuilder(t *testing.T) func() (string, error) {
	path := filepath.Join(t.TempDir(), "skiff")
	return sync.OnceValues(func() (string, error) {
		// -w omits the debug information, which is slow to link.
		build := exec.Command("go", "build", "-ldflags=-w", "-o", path, "github.com/skiffdb/skiff/cmd/skiff")
		if out, err := build.CombinedOutput(); err != nil {
			return "", fmt.Errorf("build skiff: %w: %s", err, out)
		}
		return path, nil
	})
}
