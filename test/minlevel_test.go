package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A dead read replica of 0.19.0 keeps a cluster of 0.20.0 at feature level 5. The operator skips the
// changelog's first step, and upgrades the followers.
func TestUpgradeBelowMinLevel(t *testing.T) {
	t.Parallel()
	older, latest := buildRelease(t, released.States[len(released.States)-2]), buildRelease(t, released.Supported)
	current, err := process.Binary()
	require.NoError(t, err)

	c := newTLSCluster(t, older)
	c.ok(older, "member", 0, "access grant app --read order/ --write order/")
	c.ok(older, "member", 0, "put order/session old --ttl 1h")
	c.stop(readReplica)
	for i := range voterCount {
		c.swap(i, latest)
	}
	c.lead(latest, 0)
	c.swap(1, current)
	c.swap(2, current)

	// A timeout would end these calls after a minute, and with another message.
	refusal := address.Short(c.addrs[readReplica]) + " is unreachable; upgrade or remove those members"
	for node := range 2 {
		c.fails(current, "app", node, "put order/1 v --timeout 1m", refusal)
		c.fails(current, "member", node, "cas order/session old new --timeout 1m", refusal)
		c.fails(current, "member", node, "access grant app --read price/ --timeout 1m", refusal)
	}
	c.fails(latest, "app", 1, "put price/1 v --timeout 1m", refusal)
	c.ok(latest, "app", 0, "put order/2 v")
	if got := c.ok(current, "member", 1, "scan"); got != "order/2\tv\norder/session\told\n" {
		t.Errorf("got %q, want only the writes that have succeeded", got)
	}

	// The leader's restart cures it, and a rollback of that node still works.
	c.swap(0, current)
	c.ok(current, "app", 1, "put order/1 v")
	c.fails(latest, "app", 1, "put price/1 v", `skiff access grant app --write "price/1"`)
	c.swap(0, latest)
	c.eventually("the leader has recorded the old TTL", func() bool {
		_, err := c.run(current, "app", 0, "cas order/session old new --ttl keep")
		return err == nil
	})

	out, _ := exec.CommandContext(testmode.Context(t), older, c.serveArgs(readReplica)...).CombinedOutput()
	wantText(t, string(out), skiff.ErrOutdated.Error(), released.Supported.Name+" or later")
}

// The nodes of a tlsCluster are three voters and a read replica.
const voterCount, readReplica = 3, 3

// tlsCluster is four processes with certificate files, on loopback. It has no admin.
type tlsCluster struct {
	t     *testing.T
	dir   string
	addrs []string
	nodes [voterCount + 1]*process.Process
}

// newTLSCluster bootstraps a cluster.
func newTLSCluster(t *testing.T, binary string) *tlsCluster {
	c := &tlsCluster{t: t, dir: t.TempDir()}
	var err error
	c.addrs, err = freeport.Addresses(len(c.nodes))
	require.NoError(t, err)

	ca, caPair, err := secure.NewAuthority("test", time.Hour)
	require.NoError(t, err)
	member, err := ca.Member([]string{"127.0.0.1"}, time.Hour)
	require.NoError(t, err)
	app, err := ca.Client("app", time.Hour)
	require.NoError(t, err)
	for name, pair := range map[string]secure.Pair{"ca": {Cert: caPair.Cert}, "member": member, "app": app} {
		require.NoError(t, os.WriteFile(c.pem(name), slices.Concat(pair.Cert, pair.Key), 0o600))
	}

	for i := range c.nodes {
		c.launch(i, binary)
	}
	for i := range c.nodes {
		c.wait(binary, i)
	}
	return c
}

func (c *tlsCluster) pem(name string) string { return filepath.Join(c.dir, name+".pem") }
func (c *tlsCluster) dataDir(i int) string   { return filepath.Join(c.dir, fmt.Sprint("data", i)) }
func (c *tlsCluster) logFile(i int) string   { return c.dataDir(i) + ".log" }

func (c *tlsCluster) tlsFlags(name string) []string {
	return []string{"--tls-ca", c.pem("ca"), "--tls-cert", c.pem(name), "--tls-key", c.pem(name)}
}

func (c *tlsCluster) serveArgs(i int) []string {
	role := []string{"--peer", strings.Join(c.addrs[:voterCount], ",")}
	if i == readReplica {
		role = []string{"--join", c.addrs[0], "--nonvoter"}
	}

	// On a busy machine, an early election would let an upgraded node lead too soon.
	serve := []string{"serve", c.addrs[i], "--dir", c.dataDir(i), "--heartbeat-timeout", "2s"}
	return slices.Concat(serve, role, c.tlsFlags("member"))
}

// launch starts a node, and does not wait for it.
func (c *tlsCluster) launch(i int, binary string) {
	log, err := os.Create(c.logFile(i))
	require.NoError(c.t, err)
	p, err := process.Start(append([]string{binary}, c.serveArgs(i)...), func([]byte) {}, log)
	require.NoError(c.t, err)

	c.nodes[i] = p
	c.t.Cleanup(func() {
		_ = p.Signal(syscall.SIGKILL) // it may have exited
		<-p.Done()
		_ = log.Close()
	})
}

// wait waits until a node is in sync. The command fails while the node is still joining.
func (c *tlsCluster) wait(binary string, i int) {
	c.t.Helper()
	c.eventually(fmt.Sprint("node ", i, " is in sync"), func() bool {
		_, err := c.run(binary, "member", i, "wait "+c.addrs[i])
		return err == nil
	})
}

func (c *tlsCluster) stop(i int) {
	require.NoError(c.t, c.nodes[i].Signal(syscall.SIGTERM))
	<-c.nodes[i].Done()
}

func (c *tlsCluster) swap(i int, binary string) {
	c.t.Helper()
	c.stop(i)
	c.launch(i, binary)
	c.wait(binary, i)
}

// lead makes a node the leader.
func (c *tlsCluster) lead(binary string, i int) {
	c.t.Helper()
	c.eventually("the transfer succeeds", func() bool {
		_, err := c.run(binary, "member", i, "transfer "+c.addrs[i])
		return err == nil
	})
}

// run runs a command with the certificate called who, at one node.
func (c *tlsCluster) run(binary, who string, node int, line string) (string, error) {
	args := slices.Concat(strings.Fields(line), []string{"--node", c.addrs[node]}, c.tlsFlags(who))
	out, err := exec.CommandContext(c.t.Context(), binary, args...).CombinedOutput()
	return string(out), err
}

func (c *tlsCluster) ok(binary, who string, node int, line string) string {
	c.t.Helper()
	out, err := c.run(binary, who, node, line)
	if err != nil {
		c.t.Fatalf("%s: %s at node %d: %v: %s", who, line, node, err, out)
	}
	return out
}

func (c *tlsCluster) fails(binary, who string, node int, line, want string) {
	c.t.Helper()
	if out, err := c.run(binary, who, node, line); err == nil || !strings.Contains(out, want) {
		c.t.Errorf("%s: %s at node %d: got %v: %s, want a failure with %q", who, line, node, err, out, want)
	}
}

func (c *tlsCluster) eventually(what string, done func() bool) {
	c.t.Helper()
	for ctx := testmode.Context(c.t); !done(); time.Sleep(50 * time.Millisecond) {
		if ctx.Err() != nil {
			c.t.Fatalf("timed out: %s", what)
		}
	}
}
