package root_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/shelltest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// An operator pastes the commands in messages into a shell, which must get the names unchanged.
func TestPrintedCommandsAreSafeToPaste(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	backup := filepath.Join(t.TempDir(), "cluster.skiff")
	c.OK(t, "backup", backup)
	name := strings.Join(shelltest.HostileNames, " ")
	dir := filepath.Join(t.TempDir(), name+" Peers: skiff: AsNonvoter") // errors translate such words
	require.NoError(t, os.Mkdir(dir, 0o700))
	address := "/unix/run/" + name // only stored in the directory
	for _, test := range []struct {
		args      []string
		arguments string
		want      []string
	}{
		{args: []string{"load", dir}, arguments: `--leveldb (.*)`, want: []string{dir}},
		{args: []string{"cert", "client", "app", "--dir", dir}, arguments: `skiff cert ca --dir (.*)`, want: []string{dir}},
		{args: []string{"put", name, "-5"}, arguments: `as in: skiff put (.*)`, want: []string{name, "--", "-5"}},
		{args: []string{"restore", backup, address, "--dir", dir}, arguments: `skiff serve (.*)`, want: []string{address, "--dir", dir}},
	} {
		shelltest.WantWords(t, c.Run(t, test.args...).Stderr, test.arguments, test.want...)
	}
}
