package data_test

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// stopOnRead is an empty input that stops a node when it is read.
type stopOnRead struct {
	t    *testing.T
	node *skiff.Node
}

func (s stopOnRead) Read([]byte) (int, error) {
	require.NoError(s.t, s.node.Stop(s.t.Context()))
	return 0, io.EOF
}

func TestLoadOfABackupKeepsItsTimeout(t *testing.T) {
	t.Parallel()
	node, file := clitest.StartNodes(t, 1)[0], filepath.Join(t.TempDir(), "cluster.skiff")
	clitest.On(node.Address()).OK(t, "backup", file)
	backup, err := os.ReadFile(file)
	require.NoError(t, err)

	ctx := clitest.Bounded(t)
	stdin := io.MultiReader(stopOnRead{t, node}, bytes.NewReader(backup))
	r := clitest.RunOn(ctx, skiff.DialOptions{}, stdin, "load", "-", "--node", node.Address(), "--timeout", "1s")
	if r.Code == 0 || ctx.Err() != nil {
		t.Errorf("got %+v, and the test's context has %v; want a failure after --timeout", r, ctx.Err())
	}
}

// A backup resumes at the line and checksum of its dump, which is what 0.19.0 has stored.
func TestResumedBackup(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	file, state := filepath.Join(t.TempDir(), "cluster.skiff"), filepath.Join(t.TempDir(), "state")
	c.OK(t, "batch", "put a 1", "put b 2")
	c.OK(t, "backup", file)
	c.OK(t, "load", file, "--resume", state)

	stored, err := os.ReadFile(state)
	require.NoError(t, err)
	identity, _, _ := strings.Cut(string(stored), `"line":3}`)
	crc := crc32.ChecksumIEEE([]byte(`{"key":"a","value":"1"}` + "\n"))
	clitest.Write(t, state, fmt.Sprintf(`%s"line":2}`+"\n"+`{"crc":%d}`, identity, crc))

	deleteAll(t, c)
	c.OK(t, "load", file, "--resume", state)
	if got, want := c.OK(t, "scan"), "b\t2\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func BenchmarkLoadBackup(b *testing.B) {
	for _, records := range []int{1000, 50_000} {
		b.Run(fmt.Sprint(records), func(b *testing.B) {
			c, file := clitest.Single(b), filepath.Join(b.TempDir(), "cluster.skiff")
			c.With(rowsAsTSV(records)).OK(b, "load", "-", "--format", "tsv")
			c.OK(b, "backup", file)

			for b.Loop() {
				c.OK(b, "load", file)
			}
		})
	}
}
