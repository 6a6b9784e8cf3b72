package node_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestCert(t *testing.T) {
	t.Parallel()
	c, dir := &clitest.CLI{}, t.TempDir()
	if r := c.Run(t, "cert", "node", "a.example", "--dir", dir); r.Code != 1 || !strings.Contains(r.Stderr, "skiff cert ca") {
		t.Errorf(`without a CA: got %+v, want exit code 1 and "skiff cert ca" in stderr`, r)
	}
	if got, want := c.OK(t, "cert", "ca", "--dir", dir), dir+"/ca-key.pem\n"+dir+"/ca.pem\n"; got != want {
		t.Errorf("the files are %q, want %q", got, want)
	}
	if r := c.Run(t, "cert", "ca", "--dir", dir); r.Code != 1 || !strings.Contains(r.Stderr, "exists") {
		t.Errorf("a second CA: got %+v, want exit code 1 and \"exists\" in stderr", r)
	}
	if r := c.Run(t, "cert", "client", "../app", "--dir", dir); r.Code != 2 {
		t.Errorf("a path as a name: got %+v, want exit code 2", r)
	}

	unused := filepath.Join(dir, "unused")
	if r := c.Run(t, "cert", "ca", "--dir", unused, "--days", "-1"); r.Code != 2 {
		t.Errorf("negative days: got %+v, want exit code 2", r)
	}
	if _, err := os.Stat(unused); err == nil {
		t.Error("the refused command has created its directory")
	}

	c.OK(t, "cert", "node", "a.example", "10.0.0.1", "--dir", dir, "--days", "30")
	c.OK(t, "cert", "node", "a.example", "10.0.0.1", "--dir", dir, "--replace")
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "a.example.pem"), filepath.Join(dir, "a.example-key.pem"))
	require.NoError(t, err)
	for _, host := range []string{"a.example", "10.0.0.1"} {
		if err := pair.Leaf.VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	if info, err := os.Stat(filepath.Join(dir, "a.example-key.pem")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key file: got mode %v, %v, want 0600", info.Mode(), err)
	}
}

func TestCertKeepsTheKeyIfItCannotWriteTheCertificate(t *testing.T) {
	t.Parallel()
	dir, _, _ := clitest.MakeCertificates(t)
	certFile, keyFile := filepath.Join(dir, "app.pem"), filepath.Join(dir, "app-key.pem")
	before, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	require.NoError(t, os.Remove(certFile))
	require.NoError(t, os.Mkdir(certFile, 0o700))

	r := (&clitest.CLI{}).Run(t, "cert", "client", "app", "--dir", dir, "--replace")
	after, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	if kept := string(after) == string(before); r.Code != 1 || !kept {
		t.Errorf("got %+v, and the key is kept: %t; want exit code 1 and the old key", r, kept)
	}
}

func TestServeTLS(t *testing.T) {
	t.Parallel()
	dir, node, client := clitest.MakeCertificates(t)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	s := clitest.StartServe(t, append([]string{addresses[0], "--in-memory", "--http", "127.0.0.1:0"}, node...)...)
	web := s.HTTPAddress(t)
	s.AwaitReady(t, addresses[0])

	c := clitest.On(addresses[0])
	c.OK(t, append([]string{"access", "grant", "app", "--read", "k", "--write", "k"}, node...)...)
	c.OK(t, append([]string{"put", "k", "v"}, client...)...)
	if got := c.OK(t, append([]string{"peers"}, client...)...); !strings.Contains(got, "required") {
		t.Errorf(`peers: got %s, want "required" in it`, got)
	}

	if r := c.Run(t, "get", "k"); r.Code != 7 || !strings.Contains(r.Stderr, "accepts only connections with TLS") {
		t.Errorf("without TLS: got %+v, want exit code 7 and an error that the node accepts only TLS", r)
	}

	config := filepath.Join(dir, "config.json")
	content := `{"tls_ca": "` + client[1] + `", "tls_cert": "` + client[3] + `", "tls_key": "` + client[5] + `"}`
	require.NoError(t, os.WriteFile(config, []byte(content), 0o600))
	if got := c.OK(t, "get", "k", "--config", config); got != "v" {
		t.Errorf(`with a configuration file: got %q, want "v"`, got)
	}

	c.Getenv["SKIFF_TLS_CA"], c.Getenv["SKIFF_TLS_CERT"], c.Getenv["SKIFF_TLS_KEY"] = client[1], client[3], client[5]
	if got := c.OK(t, "get", "k"); got != "v" {
		t.Errorf(`with environment variables: got %q, want "v"`, got)
	}

	pair, err := tls.LoadX509KeyPair(client[3], client[5])
	require.NoError(t, err)
	ca, err := os.ReadFile(client[1])
	require.NoError(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)

	for path, want := range map[string][2]int{"/readyz": {200, 200}, "/metrics": {403, 200}, "/": {403, 200}, "/state": {403, 200}} {
		for i, certificates := range [][]tls.Certificate{nil, {pair}} {
			transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: certificates}}
			response, err := (&http.Client{Transport: transport}).Get("https://" + web + path)
			require.NoError(t, err)
			_, _ = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			transport.CloseIdleConnections()
			if response.StatusCode != want[i] {
				t.Errorf("%s with %d certificates: %d, want %d", path, len(certificates), response.StatusCode, want[i])
			}
		}
	}

	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

// A node ignores a replaced certificate that its peers would refuse. So do its HTTP ports.
func TestHTTPKeepsTheNodesCertificate(t *testing.T) {
	t.Parallel()
	dir, node, client := clitest.MakeCertificates(t)
	ports, err := freeport.Find(3)
	require.NoError(t, err)
	at := func(i int) string { return fmt.Sprint("127.0.0.1:", ports[i]) }
	s := clitest.StartServe(t, append([]string{at(0), "--in-memory", "--http", at(1), "--api", at(2)}, node...)...)
	defer s.AwaitCode(t)
	defer s.Stop()
	s.AwaitLine(t, "ready ")

	caFile, certFile, keyFile := client[1], node[3], node[5]
	(&clitest.CLI{}).OK(t, "cert", "node", "other.example", "--dir", dir)
	require.NoError(t, os.Rename(filepath.Join(dir, "other.example.pem"), certFile))
	require.NoError(t, os.Rename(filepath.Join(dir, "other.example-key.pem"), keyFile))
	time.Sleep(time.Second) // the files are reloaded at most once a second

	ca, err := os.ReadFile(caFile)
	require.NoError(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: pool}}
	for _, address := range []string{at(1), at(2)} {
		conn, err := dialer.DialContext(t.Context(), "tcp", address)
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}
}

// A node that other machines can reach needs TLS, or --insecure.
func TestServeRefusesExposure(t *testing.T) {
	t.Parallel()
	c, dir := &clitest.CLI{}, t.TempDir()
	for _, args := range [][]string{
		{"serve", "10.0.0.1:9490", "--dir", dir},
		{"serve", "db.example:9490", "--dir", dir},
		{"serve", "127.0.0.1:9490", "--listen", "[::]:9490", "--dir", dir},
	} {
		if r := c.Run(t, args...); r.Code != 2 || !strings.Contains(r.Stderr, "--insecure") {
			t.Errorf("%q: got %+v, want exit code 2 and --insecure in stderr", args, r)
		}
	}
	// With --insecure, serve passes the check, and fails on the directory.
	if r := c.Run(t, "serve", "10.0.0.1:9490", "--insecure", "--dir", "/dev/null/x"); r.Code != 1 {
		t.Errorf("got %+v, want exit code 1", r)
	}
}

func TestInsecureAsASetting(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "config")
	clitest.Write(t, config, `{"insecure": true}`)

	const passes = "/dev/null" // serve then fails on the directory, before it listens
	for _, test := range []struct{ variable, config, wantErr string }{
		{variable: "true", wantErr: passes},
		{config: config, wantErr: passes},
		{variable: "false", config: config, wantErr: "no authentication"},
		{variable: "maybe", wantErr: "SKIFF_INSECURE"},
	} {
		c := &clitest.CLI{Getenv: map[string]string{"SKIFF_INSECURE": test.variable, "SKIFF_CONFIG": test.config}}
		if r := c.Run(t, "serve", "192.0.2.1:9490", "--dir", "/dev/null/x"); !strings.Contains(r.Stderr, test.wantErr) {
			t.Errorf("%+v: got %+v", test, r)
		}
	}
}

func TestAccess(t *testing.T) {
	t.Parallel()
	dir, node, client := clitest.MakeCertificates(t)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	s := clitest.StartServe(t, append([]string{addresses[0], "--in-memory"}, node...)...)
	s.AwaitReady(t, addresses[0])

	c := clitest.On(addresses[0])
	with := func(flags []string, args ...string) clitest.Result { return c.Run(t, append(args, flags...)...) }
	ok := func(flags []string, args ...string) string {
		t.Helper()
		r := with(flags, args...)
		if r.Code != 0 {
			t.Fatalf("%q: got %+v, want exit code 0", args, r)
		}
		return r.Stdout
	}

	if r := with(client, "access", "grant", "app", "--administer"); r.Code != 9 {
		t.Errorf("a client grants itself the first permissions: got %+v, want exit code 9", r)
	}

	ok(node, "access", "grant", "root", "--administer")
	ok(node, "access", "grant", "app", "--read", "a/", "--write", "a/")
	ok(node, "access", "grant", "all", "--write-all", "--read-all", "--read", "a/")
	ok(node, "access", "grant", "all", "--hex-keys", "--write", "622a")
	ok(node, "access", "check", "all", "--hex-keys", "write", "ff")

	ok(node, "access", "revoke", "all", "--write-all", "--read-all", "--write", "b*") // a stored prefix
	if r := with(node, "access", "check", "all", "write", "b"); r.Code != 9 {
		t.Errorf("check after revoke: got %+v, want exit code 9", r)
	}

	ok(client, "put", "a/1", "v")
	if r := with(client, "get", "b"); r.Code != 9 || !strings.Contains(r.Stderr, `may not read key "b"`) {
		t.Errorf("another key: got %+v, want exit code 9 and %q in stderr", r, `may not read key "b"`)
	}

	if got := ok(node, "access", "list"); !strings.Contains(got, `"a/"`) || !strings.Contains(got, "root") {
		t.Errorf(`got the list %s, want "a/" and root in it`, got)
	}
	if got := ok(node, "access", "check", "app", "write", "a/2"); got != "yes\n" {
		t.Errorf(`check app write: got %q, want "yes\n"`, got)
	}
	if r := with(node, "access", "check", "app", "administer"); r.Code != 9 {
		t.Errorf("check app administer: got %+v, want exit code 9", r)
	}

	ok(node, "access", "grant", "till", "--create", "event/")
	if got := ok(node, "access", "check", "till", "create", "event/1"); got != "yes\n" {
		t.Errorf(`check till create: got %q, want "yes\n"`, got)
	}
	if r := with(node, "access", "check", "till", "write", "event/1"); r.Code != 9 ||
		!strings.Contains(r.Stderr, `may not write key "event/1"`) {
		t.Errorf("a role that may only create writes: got %+v, want exit code 9 and %q in stderr", r, `may not write key "event/1"`)
	}
	if got := ok(node, "access", "list", "-o", "jsonl"); !strings.Contains(got, `"create":["event/"]`) {
		t.Errorf("got the list %s, want the permission to create event/ in it", got)
	}

	if r := with(node, "access", "revoke", "till", "--create", "events/"); r.Code == 0 ||
		!strings.Contains(r.Stderr, `no permission to create "events/"; it has "event/"`) {
		t.Errorf("a misspelt prefix: got %+v, want a failure that names both prefixes", r)
	}
	ok(node, "access", "revoke", "till", "--create", "event/")

	ok(node, "access", "grant", "app", "--create", "event/")
	ok(client, "append", "event/", "v")
	ok(client, "put", "event/1", "v", "--if-absent")
	if r := with(client, "put", "event/1", "w"); r.Code != 9 || !strings.Contains(r.Stderr, `may not write key "event/1"`) {
		t.Errorf("overwriting an event: got %+v, want exit code 9 and %q in stderr", r, `no right to write key "event/1"`)
	}

	file := filepath.Join(dir, "token")
	require.NoError(t, os.WriteFile(file, []byte(ok(node, "access", "token", "app")), 0o600))
	token := []string{"--tls-ca", client[1], "--token-file", file}
	if got := ok(token, "get", "a/1"); got != "v" {
		t.Errorf(`with a token: got %q, want "v"`, got)
	}

	ok(node, "access", "token", "app", "--revoke")
	if r := with(token, "get", "a/1"); r.Code != 9 {
		t.Errorf("with a revoked token: got %+v, want exit code 9", r)
	}

	ok(node, "access", "revoke", "app", "--write", "a/")
	if r := with(client, "put", "a/1", "v"); r.Code != 9 {
		t.Errorf("put after revoke: got %+v, want exit code 9", r)
	}

	if r := with(node, "access", "remove", "root"); r.Code != 1 || !strings.Contains(r.Stderr, "administer") {
		t.Errorf(`removing the last administrator: got %+v, want exit code 1 and "administer" in stderr`, r)
	}

	s.Stop()
	s.AwaitCode(t)
}

func TestCertForAThousandYears(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	(&clitest.CLI{}).OK(t, "cert", "ca", "--dir", dir, "--days", "365000")

	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem"))
	require.NoError(t, err)
	if years := pair.Leaf.NotAfter.Year() - pair.Leaf.NotBefore.Year(); years < 292 {
		t.Errorf("the certificate is valid for %d years, want 292", years)
	}
}

// A renewal script loops over the sites us, ca and eu.
func TestCertNamedLikeTheCA(t *testing.T) {
	t.Parallel()
	dir, _, _ := clitest.MakeCertificates(t)
	c := &clitest.CLI{}

	for _, kind := range []string{"client", "node"} {
		for _, name := range []string{"ca", "CA", "ca-key"} {
			if r := c.Run(t, "cert", kind, name, "--dir", dir, "--replace"); r.Code != 2 {
				t.Errorf("cert %s %s: got %+v, want exit code 2", kind, name, r)
			}
		}
	}
	c.OK(t, "cert", "client", "eu", "--dir", dir) // needs the CA's key
}

// The key of the client api and the certificate of the client api-key have the same file name.
func TestCertNamedLikeAnotherKey(t *testing.T) {
	t.Parallel()
	for first, second := range map[string]string{"api": "api-key", "api-key": "api"} {
		dir, _, _ := clitest.MakeCertificates(t)
		c := &clitest.CLI{}
		c.OK(t, "cert", "client", first, "--dir", dir)

		if r := c.Run(t, "cert", "client", second, "--dir", dir, "--replace"); r.Code != 2 {
			t.Errorf("%s after %s: got %+v, want exit code 2", second, first, r)
		}
		_, err := tls.LoadX509KeyPair(filepath.Join(dir, first+".pem"), filepath.Join(dir, first+"-key.pem"))
		if err != nil {
			t.Errorf("the pair %s is unusable: %v", first, err)
		}
		c.OK(t, "cert", "client", first, "--dir", dir, "--replace")
	}
}

// The certificate is still issued, because the CA may have been renewed with the same key.
func TestCertFromAnExpiredCA(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, ca, err := secure.NewAuthority("old", -time.Minute)
	require.NoError(t, err)
	clitest.Write(t, filepath.Join(dir, "ca.pem"), string(ca.Cert))
	clitest.Write(t, filepath.Join(dir, "ca-key.pem"), string(ca.Key))

	r := (&clitest.CLI{}).Run(t, "cert", "node", "a.example", "--dir", dir)
	if r.Code != 0 || !strings.Contains(r.Stderr, "expired at") {
		t.Errorf("got %+v, want exit code 0, and a warning that the CA has expired", r)
	}
}
