package node_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/spf13/pflag"
	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// Metrics and probes are served while the node runs, profiles only with --pprof. Afterwards the
// port is closed.
func TestServeHTTP(t *testing.T) {
	t.Parallel()
	for _, pprof := range []bool{false, true} {
		addresses, err := freeport.Addresses(1)
		require.NoError(t, err)
		args := []string{addresses[0], "--in-memory", "--http", "127.0.0.1:0"}
		if pprof {
			args = append(args, "--pprof")
		}
		s := clitest.StartServe(t, args...)
		address := s.HTTPAddress(t)
		s.AwaitReady(t, addresses[0])

		for path, want := range map[string]struct {
			status int
			body   string
		}{
			"/healthz":             {200, "leader\n"},
			"/readyz":              {200, "ready, the leader is " + addresses[0] + "\n"},
			"/metrics":             {200, `skiff_state{node="` + addresses[0] + `",state="leader"} 1`},
			"/debug/pprof/cmdline": {map[bool]int{true: 200, false: 404}[pprof], ""},
			"/debug/pprof/heap":    {map[bool]int{true: 200, false: 404}[pprof], ""},
			"/":                    {200, "<title>Skiff</title>"},
			"/nothing":             {404, ""},
			"/nothing/":            {404, ""},
		} {
			if status, body := clitest.Fetch(t, "http://"+address+path); status != want.status || !strings.Contains(body, want.body) {
				t.Errorf("pprof %v: %s: got %d %.200s, want %d with %q", pprof, path, status, body, want.status, want.body)
			}
		}
		awaitPage(t, "http://"+address+"/state", "is the only voter") // a busy machine first reports its lack of CPU

		s.Stop()
		if code := s.AwaitCode(t); code != 0 {
			t.Errorf("got exit code %d, want 0", code)
		}
		if c, err := net.Dial("tcp", address); err == nil {
			c.Close()
			t.Errorf("%s still listens", address)
		}
	}
}

// An invalid address is rejected before the node opens its directory.
func TestServeRejectsInvalidHTTPAddress(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	dir := filepath.Join(t.TempDir(), "node")
	for _, test := range []struct {
		args []string
		code int
		text string
	}{
		{[]string{"--http", "nowhere"}, 2, "missing port"},
		{[]string{"--http", taken.Addr().String()}, 1, "in use"},
		{[]string{"--pprof"}, 2, "--pprof needs --http"},
	} {
		r := (&clitest.CLI{}).Run(t, append([]string{"serve", addresses[0], "--dir", dir}, test.args...)...)
		if r.Code != test.code || !strings.Contains(r.Stderr, test.text) {
			t.Errorf("%q: got %+v, want exit code %d and %q in stderr", test.args, r, test.code, test.text)
		}
	}
	if left, _ := filepath.Glob(dir); left != nil {
		t.Error("the directory was made")
	}
}

// serve retries while the machine lacks the address for --http. The attempts must not leak
// goroutines.
func TestServeLeavesNothingWithoutItsHTTPAddress(t *testing.T) { // not parallel, since it counts goroutines
	before := goleak.IgnoreCurrent()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	r := (&clitest.CLI{}).Run(t, "serve", addresses[0], "--in-memory", "--http", taken.Addr().String())
	if !strings.Contains(r.Stderr, "in use") {
		t.Errorf("got %+v, want %q in stderr", r, "in use")
	}
	goleak.VerifyNone(t, before)
}

// apiClient serves handler over TLS as --api does, in a synctest bubble, and returns a client for
// it. The client stops reading when deaf is closed.
func apiClient(t *testing.T, handler http.Handler, http2 bool, deaf <-chan struct{}) *http.Client {
	t.Helper()
	const address = "/ip4/10.0.0.9/tcp/443"
	layer, err := secure.New(secure.Config(*clustertest.NewAuthority(t).MemberTLS(address)))
	require.NoError(t, err)
	to, err := multiaddr.NewMultiaddr(address)
	require.NoError(t, err)
	network := memnet.New()
	listener, err := network.Host("server").Listen(t.Context(), to)
	require.NoError(t, err)

	api := daemon.AddAPIFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	server, ended, end := api.NewServer(&cli.Env{Stderr: io.Discard}, handler), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		_ = server.Serve(tls.NewListener(listener, layer.HTTP(api.Protocols...)))
	}()

	transport := &http.Transport{
		ForceAttemptHTTP2: http2,
		MaxConnsPerHost:   6,                                     // as in browsers
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // the test is about connections
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			c, err := network.Host("client").Dial(ctx, to)
			return &deafConn{c, deaf, end}, err
		},
	}
	if deaf == nil { // an unread response fills this
		transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
	}

	t.Cleanup(func() {
		close(end)
		transport.CloseIdleConnections()
		_ = server.Close()
		<-ended
	})
	return &http.Client{Transport: transport}
}

// deafConn blocks reads from when deaf is closed until end is closed.
type deafConn struct {
	net.Conn
	deaf, end <-chan struct{}
}

func (c *deafConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	select {
	case <-c.deaf:
		<-c.end
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

// A client that does not read its response holds the request for at most a minute, even if it reads
// other responses on the same connection.
func TestClientsThatReadNothing(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		http2, deaf bool
	}{{"HTTP/1.1", false, true}, {"HTTP/2", true, true}, {"one answer over HTTP/2", true, false}} {
		for _, path := range []string{"/kv/k", "/kv", "/watch?state"} {
			clustertest.Bubble(t, func(t *testing.T) {
				db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
				clustertest.MustPut(t, db, "k", strings.Repeat("x", 2<<20))

				keys, begun, ended := web.Handler(db, web.Options{DB: func(*http.Request) (*skiff.DB, error) { return db, nil }}),
					make(chan struct{}), make(chan int, 1)
				var deaf <-chan struct{}
				if test.deaf {
					deaf = begun
				}
				client := apiClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					close(begun)
					defer func() { _ = recover(); ended <- r.ProtoMajor }()
					keys.ServeHTTP(w, r)
				}), test.http2, deaf)

				r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://10.0.0.9"+path, nil)
				require.NoError(t, err)
				go func() {
					if answer, err := client.Do(r); err == nil {
						<-r.Context().Done()
						_ = answer.Body.Close()
					}
				}()

				synctest.Sleep(time.Minute + time.Second)
				select {
				case version := <-ended:
					if (version == 2) != test.http2 {
						t.Errorf("%s: got HTTP/%d, want %s", path, version, test.name)
					}
				default:
					t.Errorf("%s, %s: the request is still held", path, test.name)
				}
			})
		}
	}
}

// A browser can still read keys, however many of its pages hold watches.
func TestManyPagesWatch(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "k", "v")
		client := apiClient(t, web.Handler(db, web.Options{DB: func(*http.Request) (*skiff.DB, error) { return db, nil }}), true, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, path := range append(slices.Repeat([]string{"/watch"}, 20), "/kv/k") {
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://10.0.0.9"+path, nil)
			require.NoError(t, err)
			answer, err := client.Do(r)
			require.NoError(t, err)
			defer answer.Body.Close()
			if answer.StatusCode != http.StatusOK {
				t.Errorf("%s: got %s, want 200", path, answer.Status)
			}
		}
	})
}

// A client can keep a connection that is idle for ten minutes between requests, as load balancers
// do.
func TestIdleConnectionsStay(t *testing.T) {
	t.Parallel()
	for _, http2 := range []bool{false, true} {
		clustertest.Bubble(t, func(t *testing.T) {
			client := apiClient(t, http.NotFoundHandler(), http2, nil)
			for i := range 3 {
				reused := false
				ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
					GotConn: func(c httptrace.GotConnInfo) { reused = c.Reused },
				})
				r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://10.0.0.9", nil)
				require.NoError(t, err)
				answer, err := client.Do(r)
				require.NoError(t, err)
				_, err = io.Copy(io.Discard, answer.Body)
				require.NoError(t, errors.Join(err, answer.Body.Close()))
				if reused != (i > 0) {
					t.Errorf("HTTP/2 %v: request %d reuses a connection: got %v, want %v", http2, i, reused, i > 0)
				}
				time.Sleep(10 * time.Minute)
			}
		})
	}
}

// "skiff outbox serve" decompresses events. Its size limit applies to the decompressed event.
func TestCompressedEvents(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	s := clitest.On(addresses...).Start(t, "outbox", "serve",
		"--dir", filepath.Join(t.TempDir(), "outbox"), "--http", "127.0.0.1:0", "--max-event", "4")
	address := s.HTTPAddress(t)
	s.Mute()

	for _, test := range []struct {
		event, coding string
		want          int
	}{{"ab", "gzip", 201}, {"large", "gzip", 413}, {"ab", "br", 415}} {
		var packed bytes.Buffer
		out := gzip.NewWriter(&packed)
		_, err := io.WriteString(out, test.event)
		require.NoError(t, errors.Join(err, out.Close()))

		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address, &packed)
		require.NoError(t, err)
		r.Header.Set("Content-Encoding", test.coding)
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)

		if body, err := io.ReadAll(answer.Body); err != nil || answer.StatusCode != test.want {
			t.Errorf("%q with %s: got %s %s, %v, want %d", test.event, test.coding, answer.Status, body, err, test.want)
		}
		require.NoError(t, answer.Body.Close())
	}

	if _, body := clitest.Fetch(t, "http://"+address+"/status"); !strings.HasPrefix(body, `{"pending":1,"bytes":2,`) {
		t.Errorf("got the status %s, want 1 pending event of 2 bytes", body)
	}

	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}
