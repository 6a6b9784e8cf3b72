package root_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An HTTP server waits for the end of a line, which a handshake does not send.
func TestPortOfAnotherService(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const server, joiner, want = "/ip4/10.0.0.1/tcp/80", "/ip4/10.0.0.2/tcp/9490", "not answer as a Skiff node"
		network := memnet.New()
		l, err := network.Host(server).Listen(t.Context(), multiaddr.StringCast(server))
		require.NoError(t, err)
		defer l.Close()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go io.Copy(io.Discard, c)
			}
		}()

		var out strings.Builder
		root.Run(t.Context(), &cli.Env{
			Stdout: io.Discard,
			Stderr: &out,
			Getenv: func(string) string { return "" },
			Open: func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
				o.Transport = network.Host("client")
				return cli.Dial(ctx, nodes, o)
			},
		}, []string{"get", "k", "--node", server})
		if !strings.Contains(out.String(), want+". Check that the address is not that of --http") {
			t.Errorf("--node: got %s, want %q and a hint at --http", &out, want)
		}

		n := clustertest.StartNode(t, t.Context(), joiner,
			skiff.Options{InMemory: true, Join: []string{server}, Transport: network.Host(joiner)})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := n.WaitReady(ctx); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Join: got %v, want %q", err, want)
		}
	})
}
