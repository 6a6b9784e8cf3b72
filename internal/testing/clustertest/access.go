package clustertest

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// NewWithRoles starts a cluster with mTLS. Through node 0 it grants the admin role "root" and the
// given roles.
func NewWithRoles(
	t *testing.T, nodes int, roles map[string]skiff.Rights, changes ...func(*skiff.Options),
) (*Cluster, *Authority) {
	t.Helper()
	a := NewAuthority(t)
	c := PrepareTLS(t, a, nodes)
	secure := c.ChangeNode
	c.ChangeNode = func(i int, o *skiff.Options) {
		secure(i, o)
		for _, change := range changes {
			change(o)
		}
	}
	c.StartAll()

	cluster := c.Node(0).DB().Cluster()
	require.NoError(t, cluster.Grant(Context(t), "root", skiff.Rights{Administer: true}))
	for name, rights := range roles {
		require.NoError(t, cluster.Grant(Context(t), name, rights))
	}
	return c, a
}

// As connects a client whose certificate names the given role.
func (c *Cluster) As(a *Authority, role string) *skiff.DB {
	c.T.Helper()
	db, err := skiff.Dial(Context(c.T), c.Addrs, skiff.DialOptions{
		Transport: c.Net.Host("client"),
		TLS:       a.Files(a.Client(role, 24*time.Hour)),
	})
	require.NoError(c.T, err)
	c.T.Cleanup(func() { _ = db.Close() })
	return db
}

// GrantAllKeys lets the role "app", which is that of [Authority.ClientTLS], read and write all keys.
func GrantAllKeys(t testing.TB, member *skiff.DB) {
	t.Helper()
	all := skiff.Rights{Read: Prefixes(""), Write: Prefixes("")}
	require.NoError(t, member.Cluster().Grant(t.Context(), "app", all))
}

func Prefixes(all ...string) (p [][]byte) {
	for _, s := range all {
		p = append(p, []byte(s))
	}
	return p
}

// RawClient returns an internal client, pinned to node 0. Unlike the public API, it is not confined
// to one key space at a time.
func (c *Cluster) RawClient(a *Authority, role string) *client.Client {
	c.T.Helper()
	layer, err := secure.New(secure.Config(*a.Files(a.Client(role, 24*time.Hour))))
	require.NoError(c.T, err)

	cl := client.New(client.Config{
		Nodes:     c.Addrs[:1],
		Pinned:    true,
		Transport: c.Net.Host("client"),
		Security:  layer,
		Timeout:   time.Second,
		Idle:      time.Minute,
		RetryWait: 10 * time.Millisecond,

		AwaitMinLevel: func(context.Context) error { return nil },
	})
	c.T.Cleanup(cl.Close)
	require.NoError(c.T, cl.Connect(Context(c.T)))
	return cl
}

// Authority is a test CA that writes certificates to temporary files.
type Authority struct {
	t testing.TB
	*secure.Authority
	CaFile string
}

func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	ca, pair, err := secure.NewAuthority("test", 24*time.Hour)
	require.NoError(t, err)
	a := &Authority{t, ca, filepath.Join(t.TempDir(), "ca.pem")}
	a.Write(a.CaFile, pair.Cert)
	return a
}

func (a *Authority) Write(name string, content []byte) {
	a.t.Helper()
	require.NoError(a.t, os.WriteFile(name, content, 0o600))
}

// Files writes a certificate and its key to new files, and returns TLS options that name them. It
// fails the test if err is not nil.
func (a *Authority) Files(p secure.Pair, err error) *skiff.TLS {
	a.t.Helper()
	require.NoError(a.t, err)
	dir := a.t.TempDir()
	o := &skiff.TLS{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"), CAFile: a.CaFile}
	a.Write(o.CertFile, p.Cert)
	a.Write(o.KeyFile, p.Key)
	return o
}

func (a *Authority) MemberTLS(addr string) *skiff.TLS {
	return a.Files(a.Member([]string{address.Host(addr)}, 24*time.Hour))
}

func (a *Authority) ClientTLS() *skiff.TLS { return a.Files(a.Client("app", 24*time.Hour)) }

// PrepareTLS returns a cluster of n nodes with certificates issued by a. It does not start the
// nodes.
func PrepareTLS(t *testing.T, a *Authority, n int) *Cluster {
	c := Prepare(t, n, nil)
	certificates := map[string]*skiff.TLS{}
	for _, addr := range c.Addrs {
		certificates[addr] = a.MemberTLS(addr)
	}
	c.ChangeNode = func(i int, o *skiff.Options) { o.TLS = certificates[c.Addrs[i]] }
	return c
}

func (c *Cluster) DialWith(o *skiff.TLS) (*skiff.DB, error) {
	return skiff.Dial(Context(c.T), c.Addrs[:1], skiff.DialOptions{Transport: c.Net.Host("client"), TLS: o, Pin: true})
}
