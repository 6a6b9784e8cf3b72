package root_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
)

// fullFile is a file on a full disk.
type fullFile struct{}

func (fullFile) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// To a script, an empty output means that there is no plan, no policy or no holder.
func TestCommandFailsIfItsOutputIsLost(t *testing.T) {
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	c := clitest.On(node.Address())
	c.OK(t, "placement", "set", "--voters", "3")
	jobLock, err := lock.Take(t.Context(), node.DB(), "nightly", lock.Options{TTL: clitest.Timeout})
	require.NoError(t, err)
	defer jobLock.Close(t.Context())

	other := clitest.StartNodes(t, 1)[0].Address()
	c.OK(t, "mirror", "--from", other, "--to", node.Address(), "--into", "copy/", "--once")

	for _, command := range []string{
		"placement plan",
		"placement show",
		"lock nightly --holders",
		"del --prefix a",
		"link plan " + other,
		"mirror verify --from " + other,
	} {
		var stderr strings.Builder
		getenv := func(name string) string { return c.Getenv[name] }
		e := &cli.Env{Stdout: fullFile{}, Stderr: &stderr, Getenv: getenv, Open: cli.Dial}

		code := root.Run(t.Context(), e, strings.Fields(command))
		if code != 1 || !strings.Contains(stderr.String(), "no space") {
			t.Errorf("%s: got exit code %d and %q, want 1 and the cause", command, code, stderr.String())
		}
	}
}
