package root_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The shell connects once at its start, and once for each command.
func TestShellReadsItsTokenFile(t *testing.T) {
	t.Parallel()
	node, file := clitest.StartNodes(t, 1)[0], filepath.Join(t.TempDir(), "token")
	clitest.Write(t, file, "first\n")

	pipe, producer, err := os.Pipe() // as from <(command)
	require.NoError(t, err)
	defer pipe.Close()
	_, err = producer.WriteString("first\n")
	require.NoError(t, err)
	require.NoError(t, producer.Close())

	for _, c := range []struct {
		tokenFile string
		want      []string
	}{
		{tokenFile: file, want: []string{"first", "rotated", "rotated"}},
		{tokenFile: fmt.Sprint("/dev/fd/", pipe.Fd()), want: []string{"first", "first", "first"}},
	} {
		var tokens []string
		var stderr strings.Builder
		e := &cli.Env{
			Stdin:  strings.NewReader("put k v\nget k\n"),
			Stdout: io.Discard,
			Stderr: &stderr,
			Getenv: func(string) string { return "" },
			Open: func(_ context.Context, _ []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
				inFile, _ := os.ReadFile(o.TokenFile)
				tokens = append(tokens, o.Token+strings.TrimSpace(string(inFile)))
				clitest.Write(t, file, "rotated\n")
				return node.DB(), func() {}, nil
			},
		}

		args := []string{"shell", "--node", node.Address(), "--timeout", clitest.Timeout.String(), "--tls-ca", "ca.pem"}
		code := root.Run(t.Context(), e, append(args, "--token-file", c.tokenFile))
		if code != 0 || !slices.Equal(tokens, c.want) {
			t.Errorf("%s: got exit code %d, %q and the tokens %q; want 0 and %q",
				c.tokenFile, code, stderr.String(), tokens, c.want)
		}
	}
}
