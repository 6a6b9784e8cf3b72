package clustertest

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Dial returns a client on the network host "client". The client is closed at the end of the test.
func Dial(c *Cluster) *skiff.DB {
	c.T.Helper()
	db, err := skiff.Dial(Context(c.T), c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client")})
	require.NoError(c.T, err)
	c.T.Cleanup(func() { _ = db.Close() })
	return db
}

// DialFrom is like [Dial], but gives the client only these addresses.
func DialFrom(t testing.TB, c *Cluster, addresses ...string) *skiff.DB {
	t.Helper()
	db, err := skiff.Dial(Context(t), addresses, ClientOptions(c))
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // the test may have closed it
	return db
}

// DialOnce returns a client that is pinned to one node and retries a request only once.
func DialOnce(c *Cluster, node int) *skiff.DB {
	c.T.Helper()
	db, err := skiff.Dial(Context(c.T), []string{c.Addrs[node]}, skiff.DialOptions{
		Transport:  c.Net.Host("client"),
		Pin:        true,
		RetryCount: 1,
		RetryWait:  time.Millisecond,
	})
	require.NoError(c.T, err)
	c.T.Cleanup(func() { _ = db.Close() })
	return db
}

func ClientOptions(c *Cluster) skiff.DialOptions {
	return skiff.DialOptions{Transport: c.Net.Host("client")}
}

// ServedBy returns the number of the node that serves a handle.
func (c *Cluster) ServedBy(db *skiff.DB) int {
	c.T.Helper()
	s, err := db.NodeStats(Context(c.T))
	require.NoError(c.T, err)
	for i, a := range c.Addrs {
		if a == s.Address {
			return i
		}
	}
	c.T.Fatalf("served by %q", s.Address)
	return -1
}

// FreeAddresses returns n addresses with free ports.
func FreeAddresses(tb testing.TB, n int) []string {
	addrs, err := freeport.Addresses(n)
	require.NoError(tb, err)
	return addrs
}

// WithoutHash returns the cursor in its stored form without a hash.
func WithoutHash(c skiff.Cursor) skiff.Cursor {
	cluster, position, _ := strings.Cut(string(c), ":")
	version, _, _ := strings.Cut(position, ":")
	return skiff.Cursor(cluster + ":" + version)
}

// Isolate cuts node i off from the other nodes. Clients can still connect to it.
func (c *Cluster) Isolate(i int) {
	for j, other := range c.Addrs {
		if j != i {
			c.Net.Cut(c.Addrs[i], other)
			c.Net.Cut(other, c.Addrs[i])
		}
	}
}

// AddrsOf returns the addresses of the nodes with these numbers.
func (c *Cluster) AddrsOf(numbers ...int) (all []string) {
	for _, i := range numbers {
		all = append(all, c.Addrs[i])
	}
	return all
}

// KeepOnly resolves a split brain of three single-node clusters as the error message advises. It
// keeps one node, and wipes the other two and joins them to it.
func (c *Cluster) KeepOnly(keep int) {
	c.T.Helper()
	for i := range 3 {
		if i != keep {
			c.Stop(i)
			c.Wipe(i)
			c.Joiners[i] = func(o *skiff.Options) { o.Join = c.AddrsOf(keep) }
		}
	}

	if c.Node(keep) == nil {
		c.Start(keep)
	}
	for ctx := Context(c.T); ; time.Sleep(time.Second) { // the node notices by itself that the others are gone
		if err := c.Node(keep).WaitReady(ctx); err == nil {
			break
		} else if !errors.Is(err, skiff.ErrPeersDisagree) || ctx.Err() != nil {
			c.T.Fatal(err)
		}
	}

	for i := range 3 {
		if i != keep {
			c.Start(i)
		}
	}
	c.WantOneCluster()
}

// DialOnDisk starts a single-node cluster on a real disk, and returns a client connected to it.
func DialOnDisk(b *testing.B, name string) *skiff.DB {
	b.Helper()
	dir := b.TempDir()
	address := "/unix" + filepath.Join(dir, name)
	node, err := skiff.New(address, skiff.Options{Dir: filepath.Join(dir, "data")})
	require.NoError(b, err)
	require.NoError(b, node.Start(b.Context()))
	b.Cleanup(func() { _ = node.Stop(context.Background()) })

	db, err := skiff.Dial(b.Context(), []string{address}, skiff.DialOptions{})
	require.NoError(b, err)
	b.Cleanup(func() { _ = db.Close() })
	return db
}
