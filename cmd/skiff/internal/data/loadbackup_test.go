package data_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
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
