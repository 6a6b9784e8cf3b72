package test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A cluster of 0.19.0 with TLS and without an admin is upgraded under load, with and without the
// changelog's steps.
func TestUpgradeToRolesThatAlwaysApply(t *testing.T) {
	t.Parallel()
	old := buildRelease(t, released.Supported)
	current, err := process.Binary()
	require.NoError(t, err)

	t.Run("all steps", func(t *testing.T) {
		c := newTLSCluster(t, old, true)
		stop := c.load(old, "app", "order/")
		c.ok(old, "member", 0, "access grant app --read order/ --write order/")
		c.ok(old, "member", 0, "access grant backup --administer")

		for i := range c.nodes {
			c.swap(i, current)
			c.lead(current, i)
		}
		c.wantLevelOfRoles()
		stop()

		c.ok(current, "backup", 0, "backup "+filepath.Join(c.dir, "cluster.skiff"))
		c.fails(old, "app", 0, "put price/1 v", "write key")
		c.ok(current, "member", 0, "checksum")
	})

	t.Run("no roles granted", func(t *testing.T) {
		c := newTLSCluster(t, old, true)
		stopMember := c.load(old, "member", "member/")
		c.swap(0, current)
		for _, client := range []string{old, current} {
			c.fails(client, "app", 0, "put order/1 v", "skiff access grant app --read PREFIX --write PREFIX")
			c.fails(client, "app", 0, "get order/1", `skiff access grant app --read "order/1"`)
		}

		c.stop(2) // the grant needs only a quorum
		c.ok(current, "member", 0, "access grant app --read order/ --write order/")
		c.start(2, old)
		stopApp := c.load(old, "app", "order/")

		// Whoever leads, the upgraded node denies what the others allow, and applies their entries.
		for _, leader := range []int{0, 1} {
			c.lead(current, leader)
			c.wantDeniedWritesSpareOthers(0)
			c.fails(old, "app", 0, "put price/1 v", `skiff access grant app --write "price/1"`)
			c.ok(old, "app", 2, fmt.Sprint("put price/2 ", leader))
			c.ok(current, "member", 0, "checksum")
		}

		c.swap(1, current)
		c.swap(2, current)
		c.wantLevelOfRoles()
		c.fails(current, "app", 2, "put price/2 v", `skiff access grant app --write "price/2"`)
		stopApp()
		stopMember()

		// A replay of the log keeps the writes that only 0.19.0 allowed.
		c.stop(2)
		require.NoError(t, os.RemoveAll(c.dataDir(2)))
		c.start(2, current)
		c.ok(current, "member", 0, "checksum")
		if got := c.ok(current, "member", 2, "get price/2"); got != "1" {
			t.Errorf(`price/2: got %q, want "1"`, got)
		}
	})

	t.Run("certificates not reissued", func(t *testing.T) {
		c := newTLSCluster(t, old, false)
		c.ok(old, "member", 0, "access grant app --read order/ --write order/")
		stop := c.load(old, "app", "order/")

		c.stop(0)
		out, _ := exec.CommandContext(testmode.Context(t), current, c.serveArgs(0)...).CombinedOutput()
		wantText(t, string(out), "not marked as a member's: issue one with 'skiff cert node'")

		// With only its own certificate replaced, the node runs, and refuses the other members.
		c.issueNode(0, true)
		c.launch(0, current)
		c.eventually("the refusal is logged", func() bool {
			log, _ := os.ReadFile(c.logFile(0))
			return strings.Contains(string(log), "not marked as a member's")
		})

		c.issueNode(1, true)
		c.issueNode(2, true)
		c.wait(current, 0)
		c.swap(1, current)
		c.swap(2, current)
		stop()
		c.ok(current, "member", 0, "checksum")
	})
}

// tlsCluster is three processes with certificate files, on loopback.
type tlsCluster struct {
	t      *testing.T
	dir    string
	ca     *secure.Authority
	caPair secure.Pair
	addrs  []string
	nodes  [3]*process.Process
	writes atomic.Int64 // acknowledged writes of the loads
	loads  int          // how many are running
}

// newTLSCluster bootstraps a cluster. marked says whether its nodes' certificates have OU=member.
func newTLSCluster(t *testing.T, binary string, marked bool) *tlsCluster {
	c := &tlsCluster{t: t, dir: t.TempDir()}
	var err error
	c.addrs, err = freeport.Addresses(len(c.nodes))
	require.NoError(t, err)

	c.ca, c.caPair, err = secure.NewAuthority("test", time.Hour)
	require.NoError(t, err)
	c.writePair("ca", secure.Pair{Cert: c.caPair.Cert})
	c.writePair("member", c.memberPair())
	for _, role := range []string{"app", "backup"} {
		pair, err := c.ca.Client(role, time.Hour)
		require.NoError(t, err)
		c.writePair(role, pair)
	}

	for i := range c.nodes {
		c.issueNode(i, marked)
		c.launch(i, binary)
	}
	for i := range c.nodes {
		c.wait(binary, i)
	}
	return c
}

func (c *tlsCluster) memberPair() secure.Pair {
	pair, err := c.ca.Member([]string{"127.0.0.1"}, time.Hour)
	require.NoError(c.t, err)
	return pair
}

func (c *tlsCluster) issueNode(i int, marked bool) {
	pair := c.memberPair()
	if !marked {
		pair = clustertest.WithoutMemberMark(c.t, c.caPair, pair, "db")
	}
	c.writePair(fmt.Sprint("node", i), pair)
}

// writePair replaces a file with a certificate and its key atomically.
func (c *tlsCluster) writePair(name string, p secure.Pair) {
	require.NoError(c.t, os.WriteFile(c.pem("new"), slices.Concat(p.Cert, p.Key), 0o600))
	require.NoError(c.t, os.Rename(c.pem("new"), c.pem(name)))
}

func (c *tlsCluster) pem(name string) string { return filepath.Join(c.dir, name+".pem") }
func (c *tlsCluster) dataDir(i int) string   { return filepath.Join(c.dir, fmt.Sprint("data", i)) }
func (c *tlsCluster) logFile(i int) string   { return c.dataDir(i) + ".log" }

func (c *tlsCluster) tlsFlags(name string) []string {
	return []string{"--tls-ca", c.pem("ca"), "--tls-cert", c.pem(name), "--tls-key", c.pem(name)}
}

func (c *tlsCluster) serveArgs(i int) []string {
	args := []string{"serve", c.addrs[i], "--dir", c.dataDir(i), "--peer", strings.Join(c.addrs, ",")}
	return append(args, c.tlsFlags(fmt.Sprint("node", i))...)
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

// start starts a node, and waits until it is ready, and the load has made progress.
func (c *tlsCluster) start(i int, binary string) {
	c.t.Helper()
	c.launch(i, binary)
	c.wait(binary, i)

	before := c.writes.Load()
	c.eventually("the load makes progress", func() bool { return c.loads == 0 || c.writes.Load() > before+100 })
}

func (c *tlsCluster) wait(binary string, i int) {
	c.t.Helper()
	args := append([]string{"wait", c.addrs[i], "--node", c.addrs[i], "--timeout", "1m"}, c.tlsFlags("member")...)
	if out, err := exec.Command(binary, args...).CombinedOutput(); err != nil {
		c.t.Fatalf("wait for node %d: %v: %s", i, err, out)
	}
}

func (c *tlsCluster) stop(i int) {
	require.NoError(c.t, c.nodes[i].Signal(syscall.SIGTERM))
	<-c.nodes[i].Done()
}

func (c *tlsCluster) swap(i int, binary string) {
	c.t.Helper()
	c.stop(i)
	c.start(i, binary)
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

func (c *tlsCluster) dial(who string, addrs ...string) *skiff.DB {
	c.t.Helper()
	db, err := skiff.Dial(testmode.Context(c.t), addrs, skiff.DialOptions{
		TLS: &skiff.TLS{CAFile: c.pem("ca"), CertFile: c.pem(who), KeyFile: c.pem(who)},
		Pin: len(addrs) == 1,
	})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = db.Close() })
	return db
}

// load writes with four goroutines of this version, and with the command oldBinary. No write may
// fail. stop checks that the last write of each is stored.
func (c *tlsCluster) load(oldBinary, who, prefix string) (stop func()) {
	db := c.dial(who, c.addrs...)
	writers := slices.Repeat([]func(key, value string) error{func(key, value string) error {
		return db.Put([]byte(key), []byte(value), nil)
	}}, 4)
	writers = append(writers, func(key, value string) error {
		args := []string{"put", key, value, "--timeout", "1m", "--node", strings.Join(c.addrs, ",")}
		if out, err := exec.Command(oldBinary, append(args, c.tlsFlags(who)...)...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	last := make([]string, len(writers))
	for i, put := range writers {
		running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				if err := put(fmt.Sprint(prefix, "load", i), fmt.Sprint(n)); err != nil {
					c.t.Errorf("writer %d of %s: %v", i, who, err)
					return
				}
				last[i] = fmt.Sprint(n)
				c.writes.Add(1)
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	c.loads++
	c.t.Cleanup(running.Wait)

	return func() {
		cancel()
		running.Wait()
		c.loads--
		for i, want := range last {
			clustertest.WantValue(c.t, db, fmt.Sprint(prefix, "load", i), want)
		}
	}
}

// wantDeniedWritesSpareOthers mixes allowed and denied writes in the commands of one client.
func (c *tlsCluster) wantDeniedWritesSpareOthers(node int) {
	db := c.dial("app", c.addrs[node])
	var writers sync.WaitGroup
	for i := range 40 {
		writers.Go(func() {
			prefix := []string{"order/", "price/"}[i%2]
			if err := db.Put(fmt.Append(nil, prefix, "mixed", i), nil, nil); (err == nil) != (prefix == "order/") {
				c.t.Errorf("a put below %s: got %v", prefix, err)
			}
		})
	}
	writers.Wait()
}

func (c *tlsCluster) wantLevelOfRoles() {
	c.t.Helper()
	db := c.dial("member", c.addrs...)
	c.eventually("the feature level rises", func() bool {
		stats, err := db.NodeStats(c.t.Context())
		return err == nil && stats.FeatureLevel >= command.LevelRoles
	})
}
