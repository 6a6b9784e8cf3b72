package membership_test

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// discoverAll makes a node find all nodes of c, and bootstrap a cluster if it finds none.
func discoverAll(c *clustertest.Cluster, o *skiff.Options) { discoverUnless(c, o, new(atomic.Bool)) }

// discoverUnless is discoverAll with a source that returns an error while fails is set.
func discoverUnless(c *clustertest.Cluster, o *skiff.Options, fails *atomic.Bool) {
	o.Peers, o.Expect = nil, 1
	o.Discover = discover.Func(func(context.Context) ([]string, error) {
		if fails.Load() {
			return nil, io.ErrUnexpectedEOF
		}
		return c.Addrs, nil
	})
}

// wantWaiting checks that node i is in no cluster after ten seconds, and gives this reason.
func wantWaiting(t *testing.T, c *clustertest.Cluster, i int, reason string) {
	t.Helper()
	time.Sleep(10 * time.Second)
	if s := c.Node(i).Stats(); s.ClusterID != "" || !strings.Contains(s.WaitingFor, reason) {
		t.Fatalf("got cluster %q and the reason %q, want no cluster and %q", s.ClusterID, s.WaitingFor, reason)
	}
}

// A new node bootstraps no second cluster while the existing one has no room for a client. It joins
// once there is room.
func TestNoBootstrapBesideFullCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, func(o *skiff.Options) { o.MaxClients = 1 })
		c.ChangeNode = func(_ int, o *skiff.Options) { discoverAll(c, o) }
		c.Start(0)
		c.WaitReady()
		snapshot, err := clustertest.DialFrom(t, c, c.Addrs[0]).GetSnapshot() // keeps the connection in use
		require.NoError(t, err)

		c.Start(1)
		wantWaiting(t, c, 1, "takes no more (MaxClients)")

		snapshot.Release()
		c.WantOneCluster()
	})
}

// The source lists the node itself, and is so slow that waiting clients have filled the node before.
func TestBootstrapOfFullNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, func(o *skiff.Options) { o.MaxClients = 1 })
		c.ChangeNode = func(_ int, o *skiff.Options) {
			o.Peers, o.Expect = nil, 1
			o.Discover = discover.Func(func(context.Context) ([]string, error) {
				time.Sleep(100 * time.Millisecond)
				return c.Addrs, nil
			})
		}
		c.Start(0)

		db := clustertest.Dial(c).WithContext(clustertest.Context(t))
		require.NoError(t, db.Put([]byte("k"), nil, nil))
	})
}

// The cluster accepts the new node as a client, but not as a member: its certificate lacks the
// member name. The node keeps waiting while its source fails.
func TestNoBootstrapBesideClusterThatRefusesAMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ca, c := clustertest.NewAuthority(t), clustertest.Prepare(t, 2, nil)
		var sourceFails atomic.Bool
		c.ChangeNode = func(i int, o *skiff.Options) {
			discoverUnless(c, o, &sourceFails)
			o.TLS = ca.MemberTLS(c.Addrs[i])
			if i == 0 {
				o.TLS = ca.Files(ca.Member([]string{"db", address.Host(c.Addrs[i])}, time.Hour))
				o.TLS.MemberName = "db"
			}
		}
		c.Start(0)
		c.WaitReady()

		c.Start(1)
		wantWaiting(t, c, 1, "not that of a member")
		sourceFails.Store(true)
		wantWaiting(t, c, 1, "not that of a member")
	})
}

// The member's advertised address is unreachable, and the source has its second address.
func TestNoBootstrapBesideUnreachableMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const second = "/ip4/10.0.0.99/tcp/9490"
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			o.Peers, o.Expect = nil, 1
			o.Discover = discover.Func(func(context.Context) ([]string, error) { return []string{second}, nil })
			if i == 0 {
				o.Listen = []string{second}
			}
		}
		c.Start(0)
		c.WaitReady()

		c.Start(1)
		wantWaiting(t, c, 1, "a discovered node may belong to one: "+address.Short(c.Addrs[0]))
	})
}

// Of the ways in which a discovered address can fail a node with TLS, only an answer is a sign of a
// cluster.
func TestDiscoveredAddressWithoutHandshake(t *testing.T) {
	t.Parallel()
	const stale = "/ip4/10.0.0.99/tcp/9490"
	readHello := func(conn net.Conn) { _, _ = conn.Read(make([]byte, 64<<10)) }
	for _, test := range []struct {
		name  string
		serve func(*clustertest.Cluster, net.Conn) // nil for a closed port
		waits bool
	}{
		{name: "closed port"},
		{name: "silence", serve: func(_ *clustertest.Cluster, conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }},
		{name: "EOF", serve: func(_ *clustertest.Cluster, conn net.Conn) { readHello(conn) }},
		{name: "reset", serve: func(c *clustertest.Cluster, conn net.Conn) {
			readHello(conn)
			c.Net.Down(stale)
		}},
		{name: "no TLS", waits: true, serve: func(_ *clustertest.Cluster, conn net.Conn) {
			readHello(conn)
			_ = wire.WritePrefaceReply(conn, wire.PrefaceReply{Refused: wire.RefusedTLS})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, nil)
				c.Options.TLS = clustertest.NewAuthority(t).MemberTLS(c.Addrs[0])
				c.Options.Expect = 1
				c.Options.Discover = discover.Func(func(context.Context) ([]string, error) {
					return []string{stale}, nil
				})
				if test.serve != nil {
					l, err := c.Net.Host(stale).Listen(t.Context(), multiaddr.StringCast(stale))
					require.NoError(t, err)
					defer l.Close()
					go func() {
						for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
							test.serve(c, conn)
							_ = conn.Close()
						}
					}()
				}

				start := time.Now()
				c.Start(0)
				if test.waits {
					wantWaiting(t, c, 0, "a discovered node may belong to one")
					return
				}
				c.WaitReady()
				if took := time.Since(start); test.name != "silence" && took >= time.Second {
					t.Errorf("ready after %v, want the first round of discovery to be enough", took)
				}
			})
		})
	}
}

// A new node has a certificate of another CA than the cluster's. It waits, whichever side rejects
// the other's certificate.
func TestDiscoveryAcrossAuthorities(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	start := func(t *testing.T, trustsCluster bool, change func(*clustertest.Cluster, *skiff.Options)) *clustertest.Cluster {
		old, next := clustertest.NewAuthority(t), clustertest.NewAuthority(t)
		if trustsCluster {
			oldCA, err := os.ReadFile(old.CaFile)
			require.NoError(t, err)
			nextCA, err := os.ReadFile(next.CaFile)
			require.NoError(t, err)
			next.Write(next.CaFile, append(oldCA, nextCA...))
		}

		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			discoverAll(c, o)
			o.TLS = old.MemberTLS(c.Addrs[i])
			if i == 1 {
				o.TLS = next.MemberTLS(c.Addrs[i])
				change(c, o)
			}
		}
		c.Start(0)
		c.WaitReady()
		c.Start(1)
		return c
	}

	t.Run("waits for a trusted cluster", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			var sourceFails atomic.Bool
			c := start(t, true, func(c *clustertest.Cluster, o *skiff.Options) { discoverUnless(c, o, &sourceFails) })
			wantWaiting(t, c, 1, "does not accept this certificate")

			sourceFails.Store(true)
			wantWaiting(t, c, 1, "their addresses are not known")
		})
	})
	t.Run("waits for a cluster that it does not trust", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := start(t, false, discoverAll)
			wantWaiting(t, c, 1, "a discovered node may belong to one")
			wantWaiting(t, c, 1, "has signed the node's certificate")

			c.Stop(0)
			c.WaitReady()
		})
	})
	t.Run("waits without TLS", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := start(t, false, func(_ *clustertest.Cluster, o *skiff.Options) { o.TLS = nil })
			wantWaiting(t, c, 1, "accepts only connections with TLS")
		})
	})
	t.Run("says why it cannot join", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			onlyJoin := func(_ *clustertest.Cluster, o *skiff.Options) { o.Expect = 0 }
			wantWaiting(t, start(t, false, onlyJoin), 1, "has signed the node's certificate")
		})
	})
}
