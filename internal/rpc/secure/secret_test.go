package secure

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const nodeAddr = "/dns/db-1.example/tcp/9490"

func secretFile(t testing.TB, lines ...string) string {
	name := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(name, []byte(strings.Join(lines, "\n")), 0o600))
	return name
}

func newLayer(t testing.TB, c Config) *Layer {
	l, err := New(c)
	require.NoError(t, err)
	return l
}

func layerWith(t testing.TB, secrets ...string) *Layer {
	return newLayer(t, Config{SecretFile: secretFile(t, secrets...)})
}

// pinned returns the Layer of a client that has only a token.
func pinned(t testing.TB, token string) *Layer {
	l, err := NewWithToken(Config{}, token, "")
	require.NoError(t, err)
	return l
}

// connect performs a handshake, and returns both ends and the client's error. Pipes have no buffer,
// so a refusal must run in a bubble, where its deadline passes at once.
func connect(t testing.TB, client, server *Layer) (net.Conn, *Accepted, error) {
	near, far := net.Pipe()
	require.NoError(t, near.SetDeadline(time.Now().Add(time.Minute)))
	require.NoError(t, far.SetDeadline(time.Now().Add(time.Minute)))
	accepted := server.Accept(far)
	done := make(chan error)
	go func() { done <- accepted.Handshake() }()

	dialed, err := client.Client(t.Context(), near, nodeAddr)
	if serverErr := <-done; err == nil {
		require.NoError(t, serverErr)
		require.NoError(t, near.SetDeadline(time.Time{}))
		require.NoError(t, far.SetDeadline(time.Time{}))
	}
	return dialed, accepted, err
}

// Every version must derive the same CA, or an upgrade would split the cluster.
func TestDerivationIsFrozen(t *testing.T) {
	a, err := authorityOf("skiff-secret-" + strings.Repeat("A", 52))
	require.NoError(t, err)

	const want = "MEYIMC2YUHCH6LH4HEOODYXSBWFJV656"
	if got := fingerprint(a.certificate.RawSubjectPublicKeyInfo); got != want {
		t.Errorf("got the fingerprint %s, want %s", got, want)
	}
	if got, want := a.certificate.Subject.String(), "CN=Skiff secret MEYIMC2Y"; got != want {
		t.Errorf("got the subject %s, want %s", got, want)
	}
}

func TestSecretFiles(t *testing.T) {
	secret := NewSecret()
	for _, test := range []struct{ name, content, wantErr string }{
		{name: "from Windows", content: "\ufeff" + secret + "\r\n\r\n" + NewSecret() + " \r\n"},
		{name: "the most secrets", content: strings.Repeat(secret+"\n", maxSecrets)},
		{name: "too many", content: strings.Repeat(secret+"\n", maxSecrets+1), wantErr: "delete the old ones"},
		{name: "empty", content: "\n", wantErr: "is empty"},
		{name: "comments", content: "# " + NewSecret() + "\n" + secret + " # since May"},
		{name: "only a comment", content: "#" + secret, wantErr: "only comments"},
		{name: "a password", content: secret + "\ncorrect-horse", wantErr: "line 2"},
		{name: "truncated", content: secret[:40], wantErr: "line 1"},
		{name: "two on a line", content: secret + secret, wantErr: "line 1"},
		{name: "a token", content: layerWith(t, secret).NewToken(), wantErr: "--token-file"},
	} {
		_, err := LoadSecrets(secretFile(t, test.content))
		got := fmt.Sprint(err)
		if (err == nil) != (test.wantErr == "") || !strings.Contains(got, test.wantErr) {
			t.Errorf("%s: got %v, want %q", test.name, err, test.wantErr)
		}
		if strings.Contains(got, secret[13:30]) || strings.Contains(got, "horse") {
			t.Errorf("%s: the error shows the content: %v", test.name, err)
		}
	}

	if _, err := LoadSecrets(secret + "\n"); err == nil || ContainsSecret(err.Error()) {
		t.Errorf("a secret as the file's name: got %v, want an error without it", err)
	}
}

func TestOneSharedSecretIsEnough(t *testing.T) {
	a, b, c := NewSecret(), NewSecret(), NewSecret()
	var most []string
	for range maxSecrets - 1 {
		most = append(most, NewSecret())
	}

	files := [][]string{{a}, {a, b}, {b, a}, {c, a, c}, append(most, a)}
	for i, client := range files {
		for j, server := range files {
			dialed, accepted, err := connect(t, layerWith(t, client...), layerWith(t, server...))
			require.NoError(t, err)
			if err := accepted.CheckMember("/dns/any.example/tcp/1"); err != nil {
				t.Errorf("files %d and %d: got %v, want a member", i, j, err)
			}
			_, _ = dialed.Close(), accepted.Close()
		}
	}
}

func TestOnlyAHolderOfTheSecretIsANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, newest := NewSecret(), NewSecret()
		own := func(secrets ...string) tls.Certificate {
			l := layerWith(t, secrets...)
			c, err := l.ownCertificate(l.current(), forever)
			require.NoError(t, err)
			return *c
		}

		deleted := own(old) // with all that a node showed during the rotation
		deleted.Certificate = append(deleted.Certificate, own(old, newest).Certificate[1:]...)

		ca, err := authorityOf(newest)
		require.NoError(t, err)
		pair, err := ca.issue(&x509.Certificate{
			DNSNames:    []string{SecretMemberName},
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		}, time.Hour)
		require.NoError(t, err)
		ofClient, err := tls.X509KeyPair(append(pair.Cert, ca.PEM()...), pair.Key)
		require.NoError(t, err)

		holder := layerWith(t, newest)
		for name, certificate := range map[string]tls.Certificate{
			"another secret":         own(NewSecret()),
			"a deleted secret":       deleted,
			"a client's certificate": ofClient,
		} {
			server := &Layer{creds: &credentials{certificates: []tls.Certificate{certificate}}}
			server.creds.authorities = holder.current().authorities
			for _, client := range []*Layer{holder, pinned(t, holder.NewToken())} {
				if _, _, err := connect(t, client, server); !Untrusted(err) {
					t.Errorf("a node with %s: got %v, want a refusal", name, err)
				}
			}
		}
	})
}

// An admin who has only a token of the old secret can reissue tokens during a rotation.
func TestTokenNamesTheNodesNewestSecret(t *testing.T) {
	old, newest := NewSecret(), NewSecret()
	admin := pinned(t, layerWith(t, old).NewToken()+"\n")
	dialed, accepted, err := connect(t, admin, layerWith(t, old, newest))
	require.NoError(t, err)
	_, _ = dialed.Close(), accepted.Close()

	if got, want := fingerprintOf(admin.NewToken()), fingerprintOf(layerWith(t, newest).NewToken()); got != want {
		t.Errorf("got the fingerprint %s, want %s", got, want)
	}
}

// BenchmarkHandshake measures both ends of a connection between members.
func BenchmarkHandshake(b *testing.B) {
	dir := b.TempDir()
	pair, err := newAuthority(b, dir).Member([]string{"db-1.example"}, time.Hour)
	require.NoError(b, err)
	files, secret := newLayer(b, write(b, dir, pair)), layerWith(b, NewSecret())

	for name, l := range map[string]*Layer{"files": files, "secret": secret} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				dialed, accepted, err := connect(b, l, l)
				require.NoError(b, err)
				require.NoError(b, accepted.CheckMember(nodeAddr))
				_, _ = dialed.Close(), accepted.Close()
			}
		})
	}
}
