package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Result is the output and the exit code of a command line.
type Result struct {
	Stdout, Stderr string
	Code           int
}

// CLI runs command lines with a given standard input and environment.
type CLI struct {
	stdin  string
	Getenv map[string]string
	// KeepWaitNotices keeps the lines in Result.Stderr that WithoutWaitNotices would remove.
	KeepWaitNotices bool
}

// On returns a CLI that uses the given nodes.
func On(nodes ...string) *CLI {
	return &CLI{Getenv: map[string]string{"SKIFF_NODES": strings.Join(nodes, ","), "SKIFF_TIMEOUT": Timeout.String()}}
}

// Run runs a command line in this process, and returns when it has finished. The test fails if the
// command runs into the Timeout that [On] sets.
func (c *CLI) Run(t testing.TB, args ...string) Result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	e := &cli.Env{
		Stdin:  strings.NewReader(c.stdin),
		Stdout: &stdout,
		Stderr: &stderr,
		Getenv: func(name string) string { return c.Getenv[name] },
		Open:   cli.Dial,
	}

	begun := time.Now()
	code := root.Run(t.Context(), e, args)
	if time.Since(begun) >= Timeout && c.Getenv["SKIFF_TIMEOUT"] == Timeout.String() {
		t.Errorf("skiff %q hung for %v; if it is meant to time out, give it a short --timeout", args, Timeout)
	}

	if c.KeepWaitNotices {
		return Result{stdout.String(), stderr.String(), code}
	}
	return Result{stdout.String(), WithoutWaitNotices(stderr.String()), code}
}

// RunConnected is Run for a command that is meant to time out at a running node. On a busy machine
// the dial alone can take that timeout, so it repeats the command until it has connected.
func (c *CLI) RunConnected(t testing.TB, args ...string) Result {
	t.Helper()
	for ctx := Bounded(t); ; {
		if r := c.Run(t, args...); !strings.Contains(r.Stderr, "skiff: dial: unreachable") || ctx.Err() != nil {
			return r
		}
	}
}

var waitNotice = regexp.MustCompile(`(?m)^skiff: waiting for .*\n`)

// WithoutWaitNotices removes the notices that a command waits for its nodes or its input. On a busy
// machine, any command can print one.
func WithoutWaitNotices(stderr string) string { return waitNotice.ReplaceAllString(stderr, "") }

// OK runs a command line, which must succeed, and returns its output.
func (c *CLI) OK(t testing.TB, args ...string) string {
	t.Helper()
	r := c.Run(t, args...)
	if r.Code != 0 {
		t.Fatalf("skiff %q: exit code %d: %s", args, r.Code, r.Stderr)
	}
	return r.Stdout
}

// Transfer makes a node the leader. It retries when the transfer is refused or there is no leader:
// on a busy machine, the node may not take over in time.
func (c *CLI) Transfer(t testing.TB, to string) {
	t.Helper()
	for {
		switch r := c.Run(t, "transfer", to); r.Code {
		case 0:
			return
		case 5, 7: // no leader, or refused
		default:
			t.Fatalf("transfer to %s: exit code %d: %s", to, r.Code, r.Stderr)
		}
	}
}

// Leader waits for a leader and returns its address. On a busy machine, an election can happen at
// any time.
func (c *CLI) Leader(t testing.TB) string {
	t.Helper()
	for {
		switch r := c.Run(t, "leader"); r.Code {
		case 0:
			return strings.TrimSpace(r.Stdout)
		case 5: // no leader
		default:
			t.Fatalf("leader: exit code %d: %s", r.Code, r.Stderr)
		}
	}
}

// With returns a copy of c with the given standard input.
func (c *CLI) With(stdin string) *CLI { return &CLI{stdin, c.Getenv, c.KeepWaitNotices} }

// StartNodes starts a cluster in memory, and returns its nodes when they are ready.
func StartNodes(t testing.TB, n int) []*skiff.Node {
	t.Helper()
	addresses, err := freeport.Addresses(n)
	if err != nil {
		t.Fatal(err)
	}

	nodes := make([]*skiff.Node, n)
	for i := range nodes {
		peers := slices.Concat(addresses[:i], addresses[i+1:])
		nodes[i] = StartNode(t, addresses[i], skiff.Options{InMemory: true, Peers: peers})
	}

	for _, node := range nodes {
		if err := node.WaitReady(Bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	return nodes
}

// StartNode starts a node, and stops it when the test ends.
func StartNode(t testing.TB, address string, o skiff.Options) *skiff.Node {
	t.Helper()

	node, err := skiff.New(address, o)
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := node.Stop(testhook.Crash()); err != nil {
			t.Error(err)
		}
	})
	return node
}

// StartWithLimits starts a single node with the given size limits, and returns its address.
func StartWithLimits(t testing.TB, limits skiff.Limits) string {
	t.Helper()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	node := StartNode(t, addresses[0], skiff.Options{InMemory: true, Limits: limits})
	require.NoError(t, node.WaitReady(Bounded(t)))
	return node.Address()
}

// Single starts a single-node cluster, and returns a CLI for it.
func Single(t testing.TB) *CLI {
	t.Helper()
	return On(StartNodes(t, 1)[0].Address())
}

// Timeout bounds operations that are normally quick. It is long enough for any machine load, so
// only a hung test reaches it, and then fails.
const Timeout = testmode.HungTimeout

// Bounded returns a context that is done after Timeout, or when the test ends.
func Bounded(t testing.TB) context.Context { return testmode.WithHungTimeout(t.Context(), t) }

func AddressesOf(nodes []*skiff.Node) []string {
	addresses := make([]string, len(nodes))
	for i, n := range nodes {
		addresses[i] = n.Address()
	}
	return addresses
}

// MakeCertificates creates a CA, a certificate for a node on 127.0.0.1, and a client certificate.
// It returns their directory, and the TLS flags for the node and the client.
func MakeCertificates(t *testing.T) (dir string, node, client []string) {
	t.Helper()
	dir = t.TempDir()

	c := &CLI{}
	c.OK(t, "cert", "ca", "--dir", dir)
	c.OK(t, "cert", "node", "127.0.0.1", "--dir", dir)
	c.OK(t, "cert", "client", "app", "--dir", dir)

	flags := func(name string) []string {
		return []string{
			"--tls-ca", filepath.Join(dir, "ca.pem"),
			"--tls-cert", filepath.Join(dir, name+".pem"), "--tls-key", filepath.Join(dir, name+"-key.pem"),
		}
	}
	return dir, flags("127.0.0.1"), flags("app")
}

// Write writes a file, and fails the test on an error.
func Write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func Unmarshal(t *testing.T, text string, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), v); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
}

// RunOn runs a command line on a simulated network. It uses the Transport, TLS and Pin of network.
func RunOn(ctx context.Context, network skiff.DialOptions, stdin io.Reader, args ...string) Result {
	var stdout, stderr strings.Builder
	e := &cli.Env{Stdin: stdin, Stdout: &stdout, Stderr: &stderr, Getenv: func(string) string { return "" }}
	e.Open = func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
		o.Transport, o.Pin = network.Transport, o.Pin || network.Pin
		if network.TLS != nil {
			o.TLS = network.TLS
		}
		return cli.Dial(ctx, nodes, o)
	}

	code := root.Run(ctx, e, args)
	return Result{stdout.String(), stderr.String(), code}
}
