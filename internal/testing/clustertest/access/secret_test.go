package access_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// secretCluster has three nodes, each with its own copy of the file of secrets.
type secretCluster struct {
	*clustertest.Cluster
	tls []*skiff.TLS
}

func writeSecrets(t *testing.T, o *skiff.TLS, secrets ...string) *skiff.TLS {
	if o.SecretFile == "" {
		o.SecretFile = filepath.Join(t.TempDir(), "cluster.secret")
	}
	require.NoError(t, os.WriteFile(o.SecretFile, []byte(strings.Join(secrets, "\n")), 0o600))
	return o
}

func startWithTLS(t *testing.T, tlsOf func(addr string) *skiff.TLS) *secretCluster {
	c := &secretCluster{Cluster: clustertest.Prepare(t, 3, nil)}
	for _, addr := range c.Addrs {
		c.tls = append(c.tls, tlsOf(addr))
	}
	c.ChangeNode = func(i int, o *skiff.Options) { o.TLS = c.tls[i] }
	c.StartAll()

	rights := skiff.Rights{Write: clustertest.Prefixes("k")}
	require.NoError(t, c.Node(0).DB().Cluster().Grant(t.Context(), "app", rights))
	return c
}

func (c *secretCluster) newToken() string {
	token, err := c.Node(0).DB().Cluster().NewToken(c.T.Context(), "app")
	require.NoError(c.T, err)
	return token
}

// putAt writes a key through a new connection to one node.
func (c *secretCluster) putAt(i int, o skiff.DialOptions) error {
	o.Transport = c.Net.Host("client")
	o.Pin = true
	db, err := skiff.Dial(c.T.Context(), c.Addrs[i:i+1], o)
	if err != nil {
		return err
	}
	return errors.Join(db.Put([]byte("k"), nil, nil), db.Close())
}

// wantAllServe checks that every node accepts a client, and replicates its write to all voters.
func (c *secretCluster) wantAllServe(o skiff.DialOptions) {
	c.T.Helper()
	for i := range c.Addrs {
		require.NoError(c.T, c.putAt(i, o))
		require.NoError(c.T, c.Node(i).DB().WithCommit(skiff.CommitAll).Put([]byte("k"), nil, nil))
	}
}

func TestRotationOfTheSecret(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithTLS(t, func(string) *skiff.TLS { return writeSecrets(t, &skiff.TLS{}, old) })
		oldToken := skiff.DialOptions{Token: c.newToken()}
		oldHolder := skiff.DialOptions{Transport: c.Net.Host("client"), TLS: writeSecrets(t, &skiff.TLS{}, old)}
		oldHolder.InactivityTimeout = time.Hour
		connected, err := skiff.Dial(t.Context(), c.Addrs, oldHolder)
		require.NoError(t, err)
		defer connected.Close()
		term := c.Node(0).Stats().Term

		for i, lines := range [][]string{{old, newest}, {newest, old}, {old, newest}} {
			writeSecrets(t, c.tls[i], lines...)
			time.Sleep(30 * time.Second)
			c.wantAllServe(oldToken)
			require.NoError(t, connected.Put([]byte("k"), nil, nil))
		}

		newToken := skiff.DialOptions{Token: c.newToken()}
		for i := range c.Addrs {
			writeSecrets(t, c.tls[i], newest)
			time.Sleep(30 * time.Second)
			c.wantAllServe(newToken)
		}

		if got := c.Node(0).Stats().Term; got != term {
			t.Errorf("got the term %d, want %d: a rotation needs no election", got, term)
		}
		if err := connected.Put([]byte("k"), nil, nil); err == nil {
			t.Error("a connection with the deleted secret can still write")
		}
		for name, o := range map[string]skiff.DialOptions{"token": oldToken, "secret": oldHolder} {
			if err := c.putAt(0, o); !errors.Is(err, skiff.ErrPeerRefused) {
				t.Errorf("the old %s: got %v, want ErrPeerRefused", name, err)
			}
		}
	})
}

// A cluster moves from certificate files to a secret and back, with one node down at a time.
func TestMigrationBetweenFilesAndSecret(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, memberName := range []string{"", "skiff"} {
		clustertest.Bubble(t, func(t *testing.T) {
			ca := clustertest.NewAuthority(t)
			withSecret := writeSecrets(t, &skiff.TLS{CAFile: ca.CaFile, MemberName: memberName}, secure.NewSecret())
			withFiles := func(addr string) *skiff.TLS {
				o := ca.MemberTLS(addr)
				if memberName != "" {
					o = ca.Files(ca.Member([]string{memberName}, time.Hour))
				}
				o.MemberName = memberName
				return o
			}
			c := startWithTLS(t, withFiles)
			client := skiff.DialOptions{TLS: &skiff.TLS{CAFile: ca.CaFile, MemberName: memberName}, Token: c.newToken()}

			derived, err := secure.LoadSecrets(withSecret.SecretFile)
			require.NoError(t, err)
			ca.Write(ca.CaFile, append(ca.PEM(), derived[0].PEM()...))
			time.Sleep(2 * time.Second) // the reload

			for _, tlsOf := range []func(string) *skiff.TLS{func(string) *skiff.TLS { return withSecret }, withFiles} {
				for i, addr := range c.Addrs {
					c.Stop(i)
					c.tls[i] = tlsOf(addr)
					c.Start(i)
					c.WaitReady()
					c.wantAllServe(client)
				}
			}
		})
	}
}

func TestMistakesWithASecret(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		secret := secure.NewSecret()
		c := startWithTLS(t, func(string) *skiff.TLS { return writeSecrets(t, &skiff.TLS{}, secret) })
		both := clustertest.NewAuthority(t).ClientTLS()

		for want, o := range map[string]skiff.DialOptions{
			"is the cluster's secret":   {Token: secret},
			"replaces CertFile":         {TLS: writeSecrets(t, both, secret)},
			"has none of the secrets":   {TLS: writeSecrets(t, &skiff.TLS{}, secure.NewSecret())},
			"passwords are refused":     {TLS: writeSecrets(t, &skiff.TLS{}, "hunter2")},
			"instead of the name":       {TLS: &skiff.TLS{SecretFile: secret}},
			"only connections with TLS": {},
		} {
			err := c.putAt(0, o)
			if err == nil || !strings.Contains(err.Error(), want) || secure.ContainsSecret(err.Error()) {
				t.Errorf("got %v, want %q, and no secret", err, want)
			}
		}
	})
}

func TestVerdictShowsAnIncompleteRotation(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithTLS(t, func(string) *skiff.TLS { return writeSecrets(t, &skiff.TLS{}, old, newest) })
		writeSecrets(t, c.tls[1], newest)
		writeSecrets(t, c.tls[2], newest)

		for _, test := range []struct {
			name  string
			lines []string
			want  []skiff.ProblemCode
		}{
			{name: "forgotten", lines: []string{old, newest}, want: []skiff.ProblemCode{skiff.ProblemSecretsDiffer}},
			{
				name:  "another kind of comment",
				lines: []string{"// " + old, newest},
				want:  []skiff.ProblemCode{skiff.ProblemTLSReload, skiff.ProblemSecretsDiffer},
			},
			{name: "commented out", lines: []string{"# " + old, newest}},
		} {
			writeSecrets(t, c.tls[0], test.lines...)
			time.Sleep(30 * time.Second)
			peers, err := c.Node(1).DB().Cluster().Peers(t.Context())
			require.NoError(t, err)

			var got []skiff.ProblemCode
			for _, p := range skiff.Diagnose(peers).Problems {
				got = append(got, p.Code)
				if p.Member != c.Addrs[0] || secure.ContainsSecret(p.Detail) {
					t.Errorf("%s: got %+v, want a problem of node 0 that shows no secret", test.name, p)
				}
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("%s: got the problems %q, want %q", test.name, got, test.want)
			}
		}
	})
}
