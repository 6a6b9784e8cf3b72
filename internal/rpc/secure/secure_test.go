package secure

import (
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func write(t testing.TB, dir string, p Pair) Config {
	t.Helper()
	c := Config{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"), CAFile: filepath.Join(dir, "ca.pem")}
	require.NoError(t, errors.Join(os.WriteFile(c.CertFile, p.Cert, 0o600), os.WriteFile(c.KeyFile, p.Key, 0o600)))
	return c
}

func newAuthority(t testing.TB, dir string) *Authority {
	t.Helper()
	a, p, err := NewAuthority("test", time.Hour)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "ca.pem"), p.Cert, 0o600)
	}
	require.NoError(t, err)
	return a
}

// A certificate identifies a member only if it is a valid server certificate for the member's
// address.
func TestVerify(t *testing.T) {
	dir := t.TempDir()
	a, other := newAuthority(t, t.TempDir()), (*Authority)(nil)
	other, a = a, newAuthority(t, dir)
	const addr = "/dns/db-1.example/tcp/9490"

	usage := func(a *Authority, usage ...x509.ExtKeyUsage) (Pair, error) {
		return a.issue(&x509.Certificate{
			Subject:     pkix.Name{CommonName: "db-1.example"},
			DNSNames:    []string{"db-1.example"},
			ExtKeyUsage: usage,
		}, time.Hour)
	}
	pair := func(p Pair, err error) Pair {
		t.Helper()
		require.NoError(t, err)
		return p
	}

	for _, test := range []struct {
		name       string
		pair       Pair
		memberName string
		ok         bool
	}{
		{"the member", pair(a.Member([]string{"db-1.example"}, time.Hour)), "", true},
		{"one of its names", pair(a.Member([]string{"10.0.0.1", "db-1.example"}, time.Hour)), "", true},
		{"another member", pair(a.Member([]string{"db-2.example"}, time.Hour)), "", false},
		{"a client", pair(a.Client("db-1.example", time.Hour)), "", false},
		{"a client on the same host", pair(usage(a, x509.ExtKeyUsageClientAuth)), "", false},
		{"another CA", pair(other.Member([]string{"db-1.example"}, time.Hour)), "", false},
		{"expired", pair(a.Member([]string{"db-1.example"}, -time.Minute)), "", false},
		{"the name of all members", pair(a.Member([]string{"member.example"}, time.Hour)), "member.example", true},
		{"a host instead of that name", pair(a.Member([]string{"db-1.example"}, time.Hour)), "member.example", false},
	} {
		c := write(t, dir, test.pair)
		c.MemberName = test.memberName
		l, err := New(c)
		require.NoError(t, err)
		if err := l.verify([]*x509.Certificate{l.current().certificates[0].Leaf}, addr); (err == nil) != test.ok {
			t.Errorf("%s: %v, want accepted: %t", test.name, err, test.ok)
		}
	}
}

// Editors on Windows put a byte-order mark before the first block.
func TestByteOrderMark(t *testing.T) {
	dir := t.TempDir()
	p, err := newAuthority(t, dir).Member([]string{"db-1.example"}, time.Hour)
	require.NoError(t, err)
	c := write(t, dir, p)
	for _, name := range []string{c.CertFile, c.KeyFile, c.CAFile} {
		content, err := os.ReadFile(name)
		if err == nil {
			err = os.WriteFile(name, append([]byte("\ufeff"), content...), 0o600)
		}
		require.NoError(t, err)
	}
	if _, err := New(c); err != nil {
		t.Error(err)
	}
	require.NoError(t, os.WriteFile(c.CAFile, []byte("\xff\xfe-\x00"), 0o600))
	if _, err := New(c); err == nil || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("in UTF-16: %v, want an error that mentions the encoding", err)
	}
}

// While the files are being replaced, the previous certificates stay in use.
func TestReload(t *testing.T) {
	dir := t.TempDir()
	a := newAuthority(t, dir)
	load := func(host string) Pair {
		p, err := a.Member([]string{host}, time.Hour)
		require.NoError(t, err)
		return p
	}

	c := write(t, dir, load("a.example"))
	t.Chdir(dir)
	l, err := New(Config{CertFile: filepath.Base(c.CertFile), KeyFile: filepath.Base(c.KeyFile), CAFile: filepath.Base(c.CAFile)})
	require.NoError(t, err)
	t.Chdir(t.TempDir()) // relative paths keep their meaning

	next, wrong := load("a.example"), load("longer.example")
	names := map[string]string{} // by certificate
	for name, p := range map[string]Pair{"the next": next, "another host's": wrong} {
		block, _ := pem.Decode(p.Cert)
		names[string(block.Bytes)] = name
	}
	require.NoError(t, l.Identify("/dns/a.example/tcp/9490"))

	current := func() string {
		l.mu.Lock()
		l.checked = time.Time{} // as if checkEvery had passed
		l.mu.Unlock()
		return cmp.Or(names[string(l.current().certificates[0].Leaf.Raw)], "the first")
	}

	for _, step := range []struct {
		name, file string
		content    []byte
		want       string
		broken     bool
	}{
		{"nothing has changed", c.KeyFile, nil, "the first", false},
		{"a new certificate without its key", c.CertFile, next.Cert, "the first", true},
		{"the key", c.KeyFile, next.Key, "the next", false},
		{"a certificate for another host", c.CertFile, wrong.Cert, "the next", true},
		{"and its key", c.KeyFile, wrong.Key, "the next", true},
		{"no CA", c.CAFile, []byte("nothing"), "the next", true},
	} {
		if step.content != nil {
			require.NoError(t, os.WriteFile(step.file, step.content, 0o600))
		}
		if got := current(); got != step.want {
			t.Errorf("%s: the certificate is that of %s, want %s", step.name, got, step.want)
		}
		if err := l.Check(); (err != nil) != step.broken {
			t.Errorf("%s: Check returns %v, want an error: %t", step.name, err, step.broken)
		}
	}
}

// Whatever a client sends first, the node closes the connection without a panic.
func FuzzHandshake(f *testing.F) {
	dir := f.TempDir()
	a, ca, err := NewAuthority("test", time.Hour)
	require.NoError(f, err)
	p, err := a.Member([]string{"localhost"}, time.Hour)
	require.NoError(f, err)

	c := Config{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"), CAFile: filepath.Join(dir, "ca.pem")}
	require.NoError(f, errors.Join(
		os.WriteFile(c.CertFile, p.Cert, 0o600),
		os.WriteFile(c.KeyFile, p.Key, 0o600),
		os.WriteFile(c.CAFile, ca.Cert, 0o600),
	))
	l, err := New(c)
	require.NoError(f, err)

	f.Add([]byte{})
	f.Add([]byte("skiff\x03"))
	f.Add([]byte{handshakeRecord, 3, 1, 0, 5, 1, 0, 0, 1, 0})
	f.Add(append([]byte{handshakeRecord, 3, '0', 0, 255, 255}, make([]byte, 2000)...)) // more than a record

	f.Fuzz(func(t *testing.T, b []byte) {
		near, far := net.Pipe()
		defer far.Close()
		go func() { _, _ = io.Copy(io.Discard, far) }() // an alert can come before b has been read
		go func() {
			_, _ = far.Write(b)
			_ = far.Close()
		}()

		accepted := l.Accept(near)
		defer accepted.Close()
		if err := accepted.Handshake(); err == nil && !accepted.Plain() {
			t.Errorf("%x is a handshake", b)
		}
	})
}

// One damaged CA certificate among several is an error. It is not silently skipped.
func TestDamagedAuthority(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, testDamagedAuthority)
}

func testDamagedAuthority(t *testing.T) {
	dir := t.TempDir()
	a := newAuthority(t, dir)
	p, err := a.Member([]string{"a.example"}, time.Hour)
	require.NoError(t, err)
	c := write(t, dir, p)
	_, next, err := NewAuthority("next", time.Hour)
	require.NoError(t, err)
	first, err := os.ReadFile(c.CAFile)
	require.NoError(t, err)
	for length := range len(next.Cert) {
		err := os.WriteFile(c.CAFile, append(first[:len(first):len(first)], next.Cert[:length]...), 0o600)
		require.NoError(t, err)
		whole := length < len("-----BEGIN CERTIFICATE-----") || length == len(next.Cert)-1 // without the last newline
		if _, err := New(c); (err == nil) != whole {
			t.Fatalf("with %d of %d bytes: %v, want accepted: %t", length, len(next.Cert), err, whole)
		}
	}
}

// Check also detects a CA that expires before the certificate does.
func TestCheckAuthority(t *testing.T) {
	dir := t.TempDir()
	a, ca, err := NewAuthority("short", time.Minute)
	require.NoError(t, err)
	p, err := a.Member([]string{"a.example"}, 365*24*time.Hour)
	require.NoError(t, err)
	c := write(t, dir, p)
	require.NoError(t, os.WriteFile(c.CAFile, ca.Cert, 0o600))
	l, err := New(c)
	require.NoError(t, err)
	if l.Check() == nil {
		t.Error("no error, although the CA expires in a minute")
	}
}

// A certificate's subject never equals its issuer, even if the CA is named like a host. OpenSSL
// would treat such a certificate as self-signed.
func TestSubjectIsNotTheIssuer(t *testing.T) {
	a, _, err := NewAuthority("skiff", time.Hour)
	require.NoError(t, err)
	for _, issue := range []func() (Pair, error){
		func() (Pair, error) { return a.Member([]string{"skiff"}, time.Hour) },
		func() (Pair, error) { return a.Client("skiff", time.Hour) },
	} {
		p, err := issue()
		require.NoError(t, err)
		block, _ := pem.Decode(p.Cert)
		c, err := x509.ParseCertificate(block.Bytes)
		require.NoError(t, err)
		if c.Subject.CommonName != "skiff" || c.Subject.String() == c.Issuer.String() {
			t.Errorf("subject %s, issuer %s; want the common name skiff, and a different issuer", c.Subject, c.Issuer)
		}
	}
}

func TestUnusableKeyFile(t *testing.T) {
	dir := t.TempDir()
	p, err := newAuthority(t, dir).Member([]string{"db-1.example"}, time.Hour)
	require.NoError(t, err)
	c := write(t, dir, p)
	for want, key := range map[string][]byte{
		"passphrase": pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("opaque")}),
		"is empty":   nil,
	} {
		require.NoError(t, os.WriteFile(c.KeyFile, key, 0o600))
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
