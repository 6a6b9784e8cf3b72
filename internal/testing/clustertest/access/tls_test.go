package access_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestTLS(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		c.StartAll()
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		value := c.Put(1, "k")
		db, err := c.DialWith(a.ClientTLS())
		require.NoError(t, err)
		defer db.Close()
		if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != value {
			t.Errorf("a client reads %q, %v, want %q", v, err, value)
		}
		leader := c.WaitLeader()
		c.StopAbruptly(leader)
		value = c.Put((leader+1)%3, "k")
		c.Start(leader)
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// After a failed TLS handshake, both sides get an error that names the problem. The node warns
// once, no matter how often the client retries.
func TestRefusedWithTLS(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		name                     string
		node, client             func(a, other *clustertest.Authority, addr string) *skiff.TLS
		clientError, nodeWarning string // expected substrings
	}{
		{
			"client without TLS", member, plain,
			"accepts only connections with TLS", "accepts only connections with TLS",
		},
		{
			"node without TLS", plain, aClient,
			"accepts only connections without TLS", "uses TLS, but this node has no TLS configured",
		},
		{
			"client of another authority", member,
			func(a, other *clustertest.Authority, _ string) *skiff.TLS {
				o := other.ClientTLS()
				o.CAFile = a.CaFile // the client trusts the node
				return o
			},
			"does not accept this certificate", "unknown authority",
		},
		{
			"node of another authority", member,
			func(a, other *clustertest.Authority, _ string) *skiff.TLS {
				o := a.ClientTLS()
				o.CAFile = other.CaFile
				return o
			},
			"unknown authority", "bad certificate",
		},
		{
			"client with an expired certificate", member,
			func(a, _ *clustertest.Authority, _ string) *skiff.TLS { return a.Files(a.Client("app", -time.Minute)) },
			"expired certificate", "has expired",
		},
		{
			"node with an expired certificate",
			func(a, _ *clustertest.Authority, addr string) *skiff.TLS {
				return a.Files(a.Member([]string{address.Host(addr)}, -time.Minute))
			},
			aClient, "has expired", "bad certificate",
		},
		{
			"node with a certificate for another host",
			func(a, _ *clustertest.Authority, _ string) *skiff.TLS {
				o := a.MemberTLS("/ip4/10.0.0.99/tcp/9490")
				o.MemberName = "10.0.0.99" // the node accepts its own certificate
				return o
			},
			aClient, "valid for 10.0.0.99, not 10.0.0.1", "bad certificate",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				a, other := clustertest.NewAuthority(t), clustertest.NewAuthority(t)
				c := clustertest.Prepare(t, 1, nil)
				c.ChangeNode = func(_ int, o *skiff.Options) { o.TLS = test.node(a, other, c.Addrs[0]) }
				n := c.NewNode(0)
				warnings := n.Subscribe(100, skiff.KindWarning)
				require.NoError(t, n.Start(clustertest.Context(t)))
				c.Nodes[0] = n

				for range 5 {
					if _, err := c.DialWith(test.client(a, other, c.Addrs[0])); !errors.Is(err, skiff.ErrPeerRefused) ||
						!strings.Contains(err.Error(), test.clientError) {
						t.Errorf("the client gets %v, want %q", err, test.clientError)
					}
					time.Sleep(time.Second)
				}

				synctest.Wait()
				var told []string
				for len(warnings.C) > 0 {
					if w := (<-warnings.C).(skiff.Warning); strings.Contains(w.Err.Error(), "connection refused") {
						told = append(told, w.Err.Error())
					}
				}
				if len(told) != 1 || !strings.Contains(told[0], test.nodeWarning) {
					t.Errorf("the node warns %q, want %q once", told, test.nodeWarning)
				}
			})
		})
	}
}

// A node refuses to start with a certificate that its peers would reject. Otherwise a rolling
// restart would lose the quorum.
func TestStartWithWrongCertificate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a, other := clustertest.NewAuthority(t), clustertest.NewAuthority(t)
		ofOther := a.MemberTLS("/ip4/10.0.0.1/tcp/9490")
		ofOther.CAFile = other.CaFile
		for want, wrong := range map[string]*skiff.TLS{
			"valid for 10.0.0.99, not 10.0.0.1": a.MemberTLS("/ip4/10.0.0.99/tcp/9490"),
			"not for server and client":         a.ClientTLS(),
			"signed by unknown authority":       ofOther,
		} {
			c := clustertest.Prepare(t, 1, nil)
			c.ChangeNode = func(_ int, o *skiff.Options) { o.TLS = wrong }
			err := c.NewNode(0).Start(clustertest.Context(t))
			if option, ok := errors.AsType[*skiff.OptionError](err); !ok || !strings.Contains(option.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	})
}

func member(a, _ *clustertest.Authority, addr string) *skiff.TLS { return a.MemberTLS(addr) }
func aClient(a, _ *clustertest.Authority, _ string) *skiff.TLS   { return a.ClientTLS() }
func plain(_, _ *clustertest.Authority, _ string) *skiff.TLS     { return nil }

// TLS can be enabled on a running cluster with two rolling restarts: first optional, then required.
func TestIntroduceTLS(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.Prepare(t, 3, nil)
		c.StartAll()

		write := func() {
			t.Helper()
			for i := range 3 {
				c.Put(i, "k")
			}
		}

		round := func(allowPlain bool, modes ...skiff.TLSMode) {
			t.Helper()
			c.ChangeNode = func(i int, o *skiff.Options) {
				o.TLS = a.MemberTLS(c.Addrs[i])
				o.TLS.AllowPlain = allowPlain
			}

			for i := range 3 {
				c.Stop(i)
				c.Put((i+1)%3, "k")
				c.Start(i)
				c.WaitReady()
				write()

				peers, err := c.Node(i).Peers(clustertest.Context(t))
				require.NoError(t, err)
				for j, p := range peers {
					want := modes[1]
					if j > i {
						want = modes[0]
					}
					if p.Stats == nil || p.Stats.TLS != want {
						t.Errorf("after the restart of %d, member %d is %+v, want TLS %s", i, j, p, want)
					}
				}
			}
		}

		round(true, skiff.TLSNone, skiff.TLSOptional)
		if db, err := c.DialWith(nil); err != nil {
			t.Errorf("a client without TLS: %v", err)
		} else if err := db.Close(); err != nil {
			t.Error(err)
		}

		round(false, skiff.TLSOptional, skiff.TLSRequired)
		if _, err := c.DialWith(nil); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("a client without TLS: got %v, want ErrPeerRefused", err)
		}
		c.WantSameState()
	})
}

// Nodes pick up new certificates and a new CA without a restart.
func TestReplaceCertificates(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, next := clustertest.NewAuthority(t), clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, old, 3)
		certificates := map[int]*skiff.TLS{}
		change := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) { change(i, o); certificates[i] = o.TLS }
		c.StartAll()

		before, err := os.ReadFile(old.CaFile)
		require.NoError(t, err)
		after, err := os.ReadFile(next.CaFile)
		require.NoError(t, err)

		reconnect := func() {
			t.Helper()
			time.Sleep(2 * time.Second)
			leader := c.WaitLeader()
			c.Net.Partition(c.Addrs[leader : leader+1]) // breaks all connections
			time.Sleep(5 * time.Second)
			c.Net.Heal()
			c.WaitReady()
			for i := range 3 {
				c.Put(i, "k")
			}
		}

		old.Write(old.CaFile, append(before, after...))
		reconnect()

		for i, o := range certificates {
			p, err := next.Member([]string{address.Host(c.Addrs[i])}, 24*time.Hour)
			require.NoError(t, err)
			next.Write(o.CertFile, p.Cert)
			next.Write(o.KeyFile, p.Key)
			reconnect()
		}

		old.Write(old.CaFile, after)
		reconnect()

		if _, err := c.DialWith(old.ClientTLS()); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("a client of the old CA: got %v, want ErrPeerRefused", err)
		}

		next.CaFile = old.CaFile
		db, err := c.DialWith(next.ClientTLS())
		require.NoError(t, err)
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A client certificate permits only client connections. A member's certificate does not permit
// connections under another member's address.
func TestMembersNeedTheirOwnCertificate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		c.StartAll()
		for name, test := range map[string]struct {
			certificate *skiff.TLS
			kinds       []wire.Kind // kinds that are accepted
		}{
			"a client":       {a.ClientTLS(), []wire.Kind{wire.KindClient}},
			"another member": {a.MemberTLS(c.Addrs[2]), []wire.Kind{wire.KindClient}},
			"the member":     {a.MemberTLS(c.Addrs[1]), []wire.Kind{wire.KindRPC, wire.KindClient}},
		} {
			layer, err := secure.New(secure.Config(*test.certificate))
			require.NoError(t, err)
			var accepted []wire.Kind
			for _, kind := range []wire.Kind{wire.KindRaft, wire.KindRPC, wire.KindClient, wire.KindSnapshot} {
				below, err := c.Net.Host("stranger").Dial(t.Context(), multiaddr.StringCast(c.Addrs[0]))
				require.NoError(t, err)
				conn, err := layer.Client(t.Context(), below, c.Addrs[0])
				require.NoError(t, err)
				require.NoError(t, wire.WritePreface(conn, wire.Preface{Kind: kind, From: c.Addrs[1], To: c.Addrs[0]}))
				switch reply, err := wire.ReadPrefaceReply(conn); {
				case err != nil:
					t.Error(err)
				case reply.Refused == wire.Accepted:
					accepted = append(accepted, kind)
				}
				_ = conn.Close()
			}
			if !slices.Equal(accepted, test.kinds) { // a Raft connection also needs the cluster ID
				t.Errorf("%s: connections of %v are accepted, want %v", name, accepted, test.kinds)
			}
		}
	})
}

// An unknown access token is refused, whether or not access control is enabled. A token is never
// sent in plaintext.
func TestUnknownToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 1)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))

		dial := func(o skiff.TLS) error {
			o.CAFile = a.CaFile
			db, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{
				Transport: c.Net.Host("client"),
				TLS:       &o,
				Token:     "made up",
			})
			if err == nil {
				_ = db.Close()
			}
			return err
		}

		if err := dial(skiff.TLS{}); !errors.Is(err, skiff.ErrPeerRefused) || !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("an unknown token without access control: got %v, want ErrPeerRefused and ErrDenied", err)
		}

		require.NoError(t, c.Node(0).DB().Cluster().Grant(clustertest.Context(t), "root", skiff.Rights{Administer: true}))
		if err := dial(skiff.TLS{}); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("a made-up token: got %v, want ErrPeerRefused", err)
		}

		if _, wrong := errors.AsType[*skiff.OptionError](dial(skiff.TLS{AllowPlain: true})); !wrong {
			t.Error("a token with AllowPlain was accepted, and could be sent in plaintext")
		}
	})
}

// While access control is disabled, a connection authenticated by a token may do everything.
// Revoking the token must therefore cut off such connections, on every node.
func TestRevokedTokenWithoutAdmin(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		c.StartAll()

		ctx, cluster := clustertest.Context(t), c.Node(0).DB().Cluster()
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		var clients []*skiff.DB
		for _, addr := range c.Addrs {
			token, err := cluster.NewToken(ctx, "app")
			require.NoError(t, err)
			db, err := skiff.Dial(ctx, []string{addr}, skiff.DialOptions{
				Transport: c.Net.Host("client"),
				TLS:       &skiff.TLS{CAFile: a.CaFile},
				Token:     token,
				Pin:       true,
			})
			require.NoError(t, err)
			defer db.Close()
			clustertest.MustPut(t, db, "k", "v")
			clients = append(clients, db)
		}

		certified := c.As(a, "app")
		require.NoError(t, cluster.RevokeTokens(ctx, "app"))
		time.Sleep(time.Second) // until each node has applied the revocation

		for i, db := range clients {
			if v, err := db.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("get at %s: got %q, %v, want ErrDenied", c.Addrs[i], v, err)
			}
			if err := db.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("put at %s: got %v, want ErrDenied", c.Addrs[i], err)
			}
		}

		clustertest.WantValue(t, certified, "k", "v")
	})
}

// A client whose token was revoked gets ErrDenied when it reconnects, and does not retry.
func TestRevokedTokenAfterRestart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 1)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		rights := c.Node(0).DB().Cluster()
		require.NoError(t, rights.Grant(clustertest.Context(t), "root", skiff.Rights{Administer: true}))
		require.NoError(t, rights.Grant(clustertest.Context(t), "app", skiff.Rights{Read: [][]byte{{}}, Write: [][]byte{{}}}))
		token, err := rights.NewToken(clustertest.Context(t), "app")
		require.NoError(t, err)
		db, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       &skiff.TLS{CAFile: a.CaFile},
			Token:     token,
		})
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		require.NoError(t, db.Put([]byte("k"), nil, nil))

		require.NoError(t, rights.RevokeTokens(clustertest.Context(t), "app"))
		c.Stop(0)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		if _, err := db.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("get: got %v, want ErrDenied", err)
		}
		if err := db.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrDenied) || errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("put: got %v, want ErrDenied, not ErrUnknownOutcome", err)
		}
	})
}

func TestWarningBeforeCertificateExpires(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 1)
		c.ChangeNode = func(i int, o *skiff.Options) {
			o.TLS = a.Files(a.Member([]string{address.Host(c.Addrs[i])}, time.Hour))
		}
		n := c.NewNode(0)
		warnings := n.Subscribe(100, skiff.KindWarning)
		require.NoError(t, n.Start(context.Background()))
		c.Nodes[0] = n
		begun := time.Now()
		w := (<-warnings.C).(skiff.Warning)
		if after := time.Since(begun); !strings.Contains(w.Err.Error(), "expires at") || after < 40*time.Minute || after > 50*time.Minute {
			t.Errorf("after %v: got %v, want an expiry warning after 40 to 50 minutes", after, w.Err)
		}
	})
}

// The cluster keeps working when its TLS port receives garbage, before or after the handshake. A
// connection with an incomplete handshake is eventually closed.
func TestGarbageOnTLSPort(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		c.StartAll()
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		db := c.As(a, "app")

		r := rand.New(rand.NewPCG(1, 2))
		noise := func() []byte {
			b := make([]byte, r.IntN(600))
			for i := range b {
				b[i] = byte(r.Uint32())
			}
			return b
		}

		manyNames := make([]string, 5000)
		for i := range manyNames {
			manyNames[i] = fmt.Sprintf("host-%d.example", i)
		}
		var layers []*secure.Layer
		for _, o := range []*skiff.TLS{a.ClientTLS(), a.Files(a.Member(manyNames, time.Hour)), clustertest.NewAuthority(t).ClientTLS()} {
			o.CAFile = a.CaFile
			layer, err := secure.New(secure.Config(*o))
			require.NoError(t, err)
			layers = append(layers, layer)
		}

		var open []net.Conn
		for i := range 150 {
			conn, err := c.Net.Host("stranger").Dial(t.Context(), multiaddr.StringCast(c.Addrs[i%3]))
			require.NoError(t, err)
			require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
			switch i % 5 {
			case 0: // half of a handshake, and then nothing
				_, _ = conn.Write(append([]byte{0x16, 3, 1, 2, 0}, noise()...))
				open = append(open, conn)
				continue
			case 1:
				_, _ = conn.Write(noise())
			default:
				if s, err := layers[i%5-2].Client(t.Context(), conn, c.Addrs[i%3]); err == nil {
					_ = wire.WritePreface(s, wire.Preface{Kind: wire.Kind(1 + r.IntN(5)), From: c.Addrs[(i+1)%3], To: c.Addrs[i%3]})
					_, _ = s.Write(noise())
				}
			}
			_ = conn.Close()
		}

		for i := range 3 {
			c.Put(i, "k")
		}
		require.NoError(t, db.Put([]byte("k"), nil, nil))

		for _, conn := range open {
			if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("half of a handshake holds a connection for a minute")
			}
			_ = conn.Close()
		}
	})
}
