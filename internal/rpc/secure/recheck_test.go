package secure

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// staysOpen reports whether an idle connection is still open after 30 s.
func staysOpen(t *testing.T, c net.Conn) bool {
	if c.SetReadDeadline(time.Now().Add(30*time.Second)) != nil {
		return false // a closed pipe
	}
	_, err := c.Read(make([]byte, 1))
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// oneConn is a listener that returns one connection.
type oneConn struct {
	net.Listener
	conn net.Conn
}

func (l oneConn) Accept() (net.Conn, error) { return l.conn, nil }

func connectHTTPS(t *testing.T, client, server *Layer) (dialed, accepted net.Conn) {
	near, far := net.Pipe()
	accepted, err := server.Listener(oneConn{conn: far}).Accept()
	require.NoError(t, err)
	done := make(chan error)
	go func() { done <- accepted.(*tls.Conn).Handshake() }()

	dialed, err = client.Client(t.Context(), near, nodeAddr)
	require.NoError(t, errors.Join(err, <-done))
	return dialed, accepted
}

func connectBy(t *testing.T, protocol string, client, server *Layer) (dialed, accepted net.Conn) {
	if protocol == "https" {
		return connectHTTPS(t, client, server)
	}
	dialed, secured, err := connect(t, client, server)
	require.NoError(t, err)
	require.NoError(t, secured.CheckToken(TokenOf(dialed)))
	return dialed, secured
}

func TestOpenConnectionsAreRechecked(t *testing.T) {
	testmode.OnlyFull(t)
	const lifetime = 10 * time.Minute // the CA has an hour
	type files struct{ client, server Config }
	otherCA := func(t *testing.T) []byte {
		_, pair, err := NewAuthority("other", time.Hour)
		require.NoError(t, err)
		return pair.Cert
	}
	replaceCA := func(t *testing.T, c Config) { require.NoError(t, os.WriteFile(c.CAFile, otherCA(t), 0o600)) }
	addCA := func(t *testing.T, c Config) {
		before, err := os.ReadFile(c.CAFile)
		require.NoError(t, errors.Join(err, os.WriteFile(c.CAFile, append(before, otherCA(t)...), 0o600)))
	}

	for _, test := range []struct {
		name     string
		member   bool // the dialer is a member
		change   func(*testing.T, files)
		wantOpen bool
	}{
		{name: "a CA is added", change: func(t *testing.T, f files) { addCA(t, f.server) }, wantOpen: true},
		{name: "the client's CA is removed", change: func(t *testing.T, f files) { replaceCA(t, f.server) }},
		{
			name:   "the member's CA is removed",
			member: true,
			change: func(t *testing.T, f files) { replaceCA(t, f.server) },
		},
		{name: "the node's CA is removed", change: func(t *testing.T, f files) { replaceCA(t, f.client) }},
		{name: "the client expires", change: func(*testing.T, files) { time.Sleep(lifetime - time.Minute) }},
		{name: "members expire", member: true, wantOpen: true, change: func(t *testing.T, f files) {
			time.Sleep(2 * time.Hour)
			addCA(t, f.server)
			addCA(t, f.client)
		}},
		{name: "the CA file is missing", wantOpen: true, change: func(t *testing.T, f files) {
			require.NoError(t, os.Remove(f.server.CAFile))
		}},
	} {
		for _, protocol := range []string{"skiff", "https"} {
			t.Run(test.name+"/"+protocol, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					serverDir := t.TempDir()
					ca := newAuthority(t, serverDir)
					ofServer, err := ca.Member([]string{"db-1.example"}, lifetime)
					require.NoError(t, err)
					ofClient := ofServer
					if !test.member {
						ofClient, err = ca.Client("app", lifetime)
						require.NoError(t, err)
					}
					f := files{client: write(t, t.TempDir(), ofClient), server: write(t, serverDir, ofServer)}
					require.NoError(t, os.WriteFile(f.client.CAFile, ca.PEM(), 0o600))

					dialed, accepted := connectBy(t, protocol, newLayer(t, f.client), newLayer(t, f.server))
					defer accepted.Close()
					defer dialed.Close()
					time.Sleep(30 * time.Second) // so the check must repeat
					if !staysOpen(t, dialed) {
						t.Fatal("the connection closed before the change")
					}

					test.change(t, f)
					if got := staysOpen(t, dialed); got != test.wantOpen {
						t.Errorf("open after 30 s: got %t, want %t", got, test.wantOpen)
					}
				})
			})
		}
	}
}

func TestReloadKeepsAValidCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		ca := newAuthority(t, dir)
		valid, err := ca.Member([]string{"db-1.example"}, 30*time.Minute)
		require.NoError(t, err)
		expired, err := ca.Member([]string{"db-1.example"}, -time.Minute)
		require.NoError(t, err)

		l := newLayer(t, write(t, dir, valid))
		want := l.Until()
		write(t, dir, expired)
		time.Sleep(2 * checkEvery)

		if got := l.Until(); !got.Equal(want) || l.Check() == nil {
			t.Errorf("got a certificate until %v and the warning %v, want %v and a warning", got, l.Check(), want)
		}
	})
}

// Only one check reloads the files, and those that run meanwhile still see the old ones.
func TestSimultaneousChecksCloseInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := NewSecret()
		client, server := layerWith(t, old), layerWith(t, old)
		var all []net.Conn
		for range 50 {
			dialed, accepted, err := connect(t, client, server)
			require.NoError(t, err)
			defer accepted.Close()
			defer dialed.Close()
			all = append(all, dialed)
		}

		require.NoError(t, os.Rename(secretFile(t, NewSecret()), server.config.SecretFile))
		time.Sleep(30 * time.Second)

		for i, c := range all {
			if c.SetDeadline(time.Time{}) == nil { // a closed pipe refuses it
				t.Fatalf("connection %d is still open after 30 s", i)
			}
		}
	})
}

func TestConnectionWithATokenEndsWithItsSecret(t *testing.T) {
	old, newest := NewSecret(), NewSecret()
	for _, test := range []struct {
		name          string
		before, after []string
		wantOpen      bool
	}{
		{name: "appended", before: []string{old}, after: []string{old, newest}, wantOpen: true},
		{name: "reordered", before: []string{old, newest}, after: []string{newest, old}, wantOpen: true},
		{name: "half written", before: []string{old}, after: []string{old[:30]}, wantOpen: true},
		{name: "replaced", before: []string{old}, after: []string{newest}},
		{name: "deleted", before: []string{old, newest}, after: []string{newest}},
	} {
		for _, protocol := range []string{"skiff", "https"} {
			t.Run(test.name+"/"+protocol, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					client, server := pinned(t, layerWith(t, old).NewToken()), layerWith(t, test.before...)
					dialed, accepted := connectBy(t, protocol, client, server)
					defer accepted.Close()
					defer dialed.Close()

					require.NoError(t, os.Rename(secretFile(t, test.after...), server.config.SecretFile))
					if got := staysOpen(t, dialed); got != test.wantOpen {
						t.Errorf("open after 30 s: got %t, want %t", got, test.wantOpen)
					}
				})
			})
		}
	}
}

func TestReissuedCredentialsOutliveTheOldSecret(t *testing.T) {
	old, newest := NewSecret(), NewSecret()
	ca, err := authorityOf(newest)
	require.NoError(t, err)

	withToken := func(t *testing.T) *Layer { return pinned(t, layerWith(t, newest).NewToken()) }
	withCertificate := func(t *testing.T) *Layer {
		pair, err := ca.Client("app", time.Hour)
		require.NoError(t, err)
		files := write(t, t.TempDir(), pair)
		require.NoError(t, os.WriteFile(files.CAFile, ca.PEM(), 0o600))
		return newLayer(t, files)
	}

	for _, test := range []struct {
		name, protocol string
		client         func(*testing.T) *Layer
	}{
		{"token", "skiff", withToken},
		{"certificate", "skiff", withCertificate},
		{"certificate", "https", withCertificate},
	} {
		t.Run(test.name+"/"+test.protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := layerWith(t, old, newest)
				dialed, accepted := connectBy(t, test.protocol, test.client(t), server)
				defer accepted.Close()
				defer dialed.Close()

				require.NoError(t, os.Rename(secretFile(t, newest), server.config.SecretFile))
				if !staysOpen(t, dialed) {
					t.Error("the connection has closed, want it open")
				}
			})
		})
	}
}
