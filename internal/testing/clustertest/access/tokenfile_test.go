package access_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func startWithSecrets(t *testing.T, secrets ...string) *secretCluster {
	return startWithTLS(t, func(string) *skiff.TLS { return writeSecrets(t, &skiff.TLS{}, secrets...) })
}

// setSecrets gives all nodes the same secrets, and waits until their open connections have noticed.
func (c *secretCluster) setSecrets(t *testing.T, secrets ...string) {
	for _, o := range c.tls {
		writeSecrets(t, o, secrets...)
	}
	time.Sleep(30 * time.Second)
}

// dial returns a client whose connections stay open while it is idle.
func (c *secretCluster) dial(t *testing.T, o skiff.DialOptions) *skiff.DB {
	o.Transport = c.Net.Host("client")
	o.InactivityTimeout = time.Hour
	db, err := skiff.Dial(t.Context(), c.Addrs, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func writeToken(t *testing.T, name, token string) string {
	require.NoError(t, os.WriteFile(name, []byte(token), 0o600))
	return name
}

func TestTokenFileIsReread(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithSecrets(t, old)
		file := writeToken(t, filepath.Join(t.TempDir(), "token"), c.newToken()+"\n")
		db := c.dial(t, skiff.DialOptions{TokenFile: file})

		c.setSecrets(t, old, newest)
		writeToken(t, file, c.newToken())
		c.setSecrets(t, newest)
		clustertest.MustPut(t, db, "k", "after a rotation")

		require.NoError(t, c.Node(0).DB().Cluster().RevokeTokens(t.Context(), "app"))
		inUTF16 := "\xff\xfe" + strings.Join(strings.Split(c.newToken(), ""), "\x00") + "\x00"
		writeToken(t, file, inUTF16)
		time.Sleep(30 * time.Second)
		clustertest.MustPut(t, db, "k", "after a revocation")

		for i, unusable := range []string{"", c.newToken()[:60], newest, rand.Text() + rand.Text()} {
			writeToken(t, file, unusable)
			c.Stop(i % 3) // the client needs new connections
			c.Start(i % 3)
			c.WaitReady()
			clustertest.MustPut(t, db, "k", "with the previous token")
		}
	})
}

func TestFingerprintBeatsASecretButNoCAFile(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		secret := secure.NewSecret()
		c := startWithSecrets(t, secret)
		require.NoError(t, c.Node(0).DB().Cluster().Grant(t.Context(), "app", skiff.Rights{Administer: true}))
		other := writeSecrets(t, &skiff.TLS{}, secure.NewSecret())

		token, err := c.dial(t, skiff.DialOptions{TLS: other, Token: c.newToken()}).Cluster().NewToken(t.Context(), "app")
		require.NoError(t, err)
		c.wantAllServe(skiff.DialOptions{Token: token})

		ofOther, err := secure.New(secure.Config(*other))
		require.NoError(t, err)
		for want, o := range map[string]skiff.DialOptions{
			"the access token is for the secret": {TLS: c.tls[0], Token: ofOther.NewToken()},
			"unknown authority":                  {TLS: &skiff.TLS{CAFile: clustertest.NewAuthority(t).CaFile}, Token: token},
		} {
			if err := c.putAt(0, o); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestMistakesWithAToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := startWithSecrets(t, secure.NewSecret())
		onlyCA := &skiff.TLS{CAFile: clustertest.NewAuthority(t).CaFile}

		for _, token := range []string{c.newToken(), rand.Text() + rand.Text()} {
			inFile := func(text string) string { return writeToken(t, filepath.Join(t.TempDir(), "token"), text) }
			for _, test := range []struct {
				options skiff.DialOptions
				want    string
			}{
				{options: skiff.DialOptions{Token: `"` + token + `"`}, want: "is damaged"},
				{options: skiff.DialOptions{Token: token[:len(token)-1]}, want: "is damaged"},
				{options: skiff.DialOptions{Token: token[1:]}, want: "is damaged"},
				{options: skiff.DialOptions{TokenFile: inFile(token + "\n" + token)}, want: "is damaged"},
				{options: skiff.DialOptions{TokenFile: inFile("\n")}, want: "is empty"},
				{options: skiff.DialOptions{TokenFile: token}, want: "instead of the name"},
				{options: skiff.DialOptions{TLS: &skiff.TLS{SecretFile: token}}, want: "instead of the name"},
				{options: skiff.DialOptions{TokenFile: inFile(token), Token: token}, want: "only one"},
				{options: skiff.DialOptions{TLS: onlyCA}, want: "Token: is empty"},
			} {
				got := fmt.Sprint(c.putAt(0, test.options))
				if !strings.Contains(got, test.want) || strings.Contains(got, token[len(token)-30:len(token)-1]) {
					t.Errorf("got %q, want %q, and no token", got, test.want)
				}
			}
		}
	})
}

// caFileOf returns a file with the CAs of secrets.
func caFileOf(t *testing.T, secrets ...string) string {
	all, err := secure.LoadSecrets(writeSecrets(t, &skiff.TLS{}, secrets...).SecretFile)
	require.NoError(t, err)
	var bundle []byte
	for _, ca := range all {
		bundle = append(bundle, ca.PEM()...)
	}
	return writeToken(t, filepath.Join(t.TempDir(), "ca.pem"), string(bundle))
}

// These clients verify the nodes by a CA file, so only the nodes can refuse their token.
func TestNodesRefuseTheTokenOfADeletedSecret(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithTLS(t, func(string) *skiff.TLS { return writeSecrets(t, &skiff.TLS{CAFile: caFileOf(t, old)}, old) })
		token := c.newToken()
		c.setSecrets(t, old, newest)
		c.setSecrets(t, newest)

		derived, err := secure.LoadSecrets(c.tls[0].SecretFile)
		require.NoError(t, err)
		withCertificate := clustertest.NewAuthority(t).Files(derived[0].Client("other", time.Hour))
		withCertificate.CAFile = caFileOf(t, newest)
		clients := map[skiff.TLS]*skiff.DB{{CAFile: withCertificate.CAFile}: nil, *withCertificate: nil}
		for tls := range clients {
			clients[tls] = c.dial(t, skiff.DialOptions{TLS: &tls, Token: token})
			clustertest.MustPut(t, clients[tls], "k", "the nodes' CA file has the old secret")
		}

		for _, o := range c.tls {
			require.NoError(t, os.Rename(caFileOf(t, newest), o.CAFile))
		}
		time.Sleep(30 * time.Second)
		for tls, connected := range clients {
			dialErr := c.putAt(0, skiff.DialOptions{TLS: &tls, Token: token})
			for _, err := range []error{dialErr, connected.Put([]byte("k"), nil, nil)} {
				if !strings.Contains(fmt.Sprint(err), "outdated access token") {
					t.Errorf("with %+v: got %v, want a refusal of the token", tls, err)
				}
			}
		}
	})
}

func TestAsTokenRefusesTheTokenOfADeletedSecret(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithSecrets(t, old)
		outdated := c.newToken()
		c.setSecrets(t, old, newest)
		current := c.newToken()
		c.setSecrets(t, newest)

		handles := map[string]*skiff.DB{"node": c.Node(0).DB(), "client": c.dial(t, skiff.DialOptions{Token: current})}
		for name, db := range handles {
			_, err := db.AsToken(t.Context(), current)
			require.NoError(t, err)

			for token, want := range map[string]string{outdated: "is for the secret", `"` + current + `"`: "is damaged"} {
				_, err := db.AsToken(t.Context(), token)
				if !errors.Is(err, skiff.ErrDenied) || !strings.Contains(err.Error(), want) {
					t.Errorf("on a %s: got %v, want ErrDenied with %q", name, err, want)
				}
			}
		}
	})
}
