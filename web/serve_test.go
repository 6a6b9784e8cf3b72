package web_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// slowStart is a transport with which Start takes a minute, like a repair.
type slowStart struct{ skiff.Transport }

func (s slowStart) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	time.Sleep(time.Minute)
	return s.Transport.Listen(ctx, a)
}

// servedNode is a node under web.Serve, on the in-memory network.
type servedNode struct {
	t      *testing.T
	client *http.Client
	signal context.CancelFunc // like SIGTERM
	result chan error         // of Serve
}

func serveNode(
	t *testing.T, c *clustertest.Cluster, node *skiff.Node, server *http.Server, services ...web.Service,
) *servedNode {
	host, address := c.Net.Host("web"), multiaddr.StringCast("/ip4/10.9.9.9/tcp/80")
	l, err := host.Listen(t.Context(), address)
	require.NoError(t, err)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return host.Dial(ctx, address) }

	ctx, signal := context.WithCancel(t.Context())
	s := &servedNode{
		t:      t,
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}},
		signal: signal,
		result: make(chan error, 1),
	}
	go func() { s.result <- web.Serve(ctx, node, server, l, services...) }()
	return s
}

func (s *servedNode) wantStatus(path string, want int) {
	s.t.Helper()
	response, err := s.client.Get("http://localhost" + path)
	require.NoError(s.t, err)
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode != want {
		s.t.Errorf("%s: got %d %s (%v), want %d", path, response.StatusCode, body, err, want)
	}
}

// delayedPut returns a function for web.Func that writes a key after a delay.
func delayedPut(node *skiff.Node, delay time.Duration) func(http.ResponseWriter, *http.Request) error {
	return func(_ http.ResponseWriter, r *http.Request) error {
		time.Sleep(delay)
		return node.DB().WithContext(r.Context()).Put([]byte("k"), nil, nil)
	}
}

func TestServeAnswersDuringStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = slowStart{o.Transport} }
		node, mux := c.NewNode(0), http.NewServeMux()
		mux.Handle("/", openHandler(node.DB(), web.Options{}))
		mux.Handle("/put", web.Func(40*time.Second, delayedPut(node, 0)))
		s := serveNode(t, c, node, &http.Server{Handler: web.Probes(node, mux)})

		s.wantStatus("/healthz", 200)
		s.wantStatus("/readyz", 503)
		s.wantStatus("/put", 503)  // times out after 40 s
		s.wantStatus("/kv/k", 503) // times out after another 10 s
		s.wantStatus("/put", 200)  // waits for the other 10 s
		require.NoError(t, node.WaitReady(t.Context()))
		s.wantStatus("/readyz", 200)

		s.signal()
		require.NoError(t, <-s.result)
	})
}

// A request that has waited for the node for longer than ReadTimeout can still read its body.
func TestServeKeepsBodyDuringStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = slowStart{o.Transport} }
		handler := web.Func(2*time.Minute, func(_ http.ResponseWriter, r *http.Request) error {
			_, err := io.Copy(io.Discard, r.Body)
			return err
		})
		s := serveNode(t, c, c.NewNode(0), &http.Server{Handler: handler, ReadTimeout: 10 * time.Second})

		body := strings.Repeat("x", 8000) // more than net/http buffers with the header
		response, err := s.client.Post("http://localhost/", "text/plain", strings.NewReader(body))
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		if response.StatusCode != http.StatusOK {
			t.Errorf("got %d, want 200", response.StatusCode)
		}

		s.signal()
		require.NoError(t, <-s.result)
	})
}

func TestServeNamesMissingCertificate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		s := serveNode(t, c, c.NewNode(0), &http.Server{TLSConfig: &tls.Config{MinVersion: tls.VersionTLS13}})
		if err := <-s.result; err == nil || !strings.Contains(err.Error(), "without a certificate") {
			t.Errorf("got %v, want an error about the certificate", err)
		}
	})
}

// A request in flight can still write after the signal, and a watch does not delay the shutdown.
func TestServeDrainsRequests(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ writeTimeout, request time.Duration }{
		"default":      {request: 5 * time.Second},
		"WriteTimeout": {request: 30 * time.Second, writeTimeout: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, nil)
				node, mux := c.NewNode(0), http.NewServeMux()
				mux.Handle("/", openHandler(node.DB(), web.Options{}))
				mux.Handle("/put", web.Func(40*time.Second, delayedPut(node, test.request)))
				s := serveNode(t, c, node, &http.Server{Handler: mux, WriteTimeout: test.writeTimeout})
				watch, err := s.client.Get("http://localhost/watch")
				require.NoError(t, err)
				defer watch.Body.Close()

				begun := time.Now()
				time.AfterFunc(time.Second, s.signal)
				s.wantStatus("/put", 200)
				require.NoError(t, <-s.result)

				if took := time.Since(begun); took > test.request+3*time.Second {
					t.Errorf("the shutdown took %v; the watch must not delay it", took)
				}
			})
		})
	}
}

// A request that never finishes delays the shutdown only for the drain time.
func TestServeDisconnectsSlowRequest(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		endless := func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
		s := serveNode(t, c, c.NewNode(0), &http.Server{Handler: http.HandlerFunc(endless)})
		response, err := s.client.Get("http://localhost/")
		require.NoError(t, err)
		defer response.Body.Close()

		s.signal()
		require.NoError(t, <-s.result)

		if _, err := io.ReadAll(response.Body); err == nil {
			t.Error("the client got a complete response")
		}
	})
}

// The server's own shutdown must not hide the result of Run.
func TestServeAfterRemoval(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nonvoter bool
		want     error
	}{
		"voter":        {},
		"read replica": {nonvoter: true, want: skiff.ErrNodeRemoved},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, nil)
				i := c.Reserve(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), test.nonvoter })
				node := c.NewNode(i)
				s := serveNode(t, c, node, &http.Server{Handler: web.Probes(node, nil)})
				clustertest.Until(t, "the node is ready", func() bool { return node.Stats().Ready })

				c.Leave(0, i)

				if err := <-s.result; !errors.Is(err, test.want) {
					t.Errorf("Serve returned %v, want %v", err, test.want)
				}
			})
		})
	}
}

// Liveness passes without a quorum, and fails once the node has failed.
func TestLiveness(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		node := c.Node(0)
		status := func(path string) int {
			w := httptest.NewRecorder()
			web.Probes(node, nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			return w.Code
		}

		c.Stop(1)
		clustertest.Until(t, "readiness fails", func() bool { return status("/readyz") == 503 })
		if got := status("/healthz"); got != 200 {
			t.Errorf("without a quorum: got %d, want 200", got)
		}

		require.NoError(t, os.Rename(c.DirOf(0), c.DirOf(0)+".away"))
		<-node.Done()
		if got := status("/healthz"); got != 503 {
			t.Errorf("after a failure: got %d, want 503", got)
		}
	})
}

func wantProbeText(t *testing.T, node *skiff.Node, path, want string) {
	t.Helper()
	w := httptest.NewRecorder()
	web.Probes(node, nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	if got := strings.TrimSpace(w.Body.String()); got != want {
		t.Errorf("%s: got %q, want %q", path, got, want)
	}
}

// A node has StateStopped both before and after its run.
func TestReadinessTellsStartFromStop(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = slowStart{o.Transport} }
		node := c.NewNode(0)

		started := make(chan error)
		go func() { started <- node.Start(t.Context()) }()
		synctest.Wait()
		wantProbeText(t, node, "/readyz", "not ready: starting")
		wantProbeText(t, node, "/healthz", "stopped")
		require.NoError(t, <-started)

		second := c.NewNode(0)
		if err := second.Start(t.Context()); err == nil {
			t.Fatal("a second node has started in the same directory")
		}
		wantProbeText(t, second, "/readyz", "not ready: stopped")

		require.NoError(t, node.Stop(t.Context()))
		wantProbeText(t, node, "/readyz", "not ready: stopped")
	})
}

func TestProbesWithoutNext(t *testing.T) {
	w := httptest.NewRecorder()
	web.Probes(nil, nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/other", nil))
	if w.Code != 404 {
		t.Errorf("got %d, want 404", w.Code)
	}
}

// With a TLSConfig, Serve serves HTTPS. When the server fails, the node stops.
func TestServeTLSUntilListenerFails(t *testing.T) {
	t.Parallel()
	source := httptest.NewTLSServer(nil) // only for its certificate and its client
	defer source.Close()
	node, err := skiff.New(clustertest.FreeAddresses(t, 1)[0], skiff.Options{InMemory: true})
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)

	served := make(chan error)
	server := &http.Server{TLSConfig: source.TLS.Clone()}
	server.Handler = web.Func(time.Minute, func(_ http.ResponseWriter, r *http.Request) error {
		_, err := node.DB().WithContext(r.Context()).Get([]byte("k"), nil)
		return err
	})
	go func() { served <- web.Serve(t.Context(), node, server, l) }()

	response, err := source.Client().Get("https://" + l.Addr().String())
	require.NoError(t, err)
	require.NoError(t, errors.Join(response.Body.Close(), l.Close()))
	err = <-served
	if response.StatusCode != http.StatusNotFound || !errors.Is(err, net.ErrClosed) || node.Err() == nil {
		t.Errorf("got %d, and Serve returned %v; want 404, ErrClosed, and a stopped node", response.StatusCode, err)
	}
}

func TestStatus(t *testing.T) {
	failed := func(kind, cause error) error { return &skiff.Error{Op: "put", Kind: kind, Err: cause} }
	for want, errs := range map[int][]error{
		400: {&skiff.OptionError{}, failed(nil, skiff.ErrCursor)},
		403: {failed(skiff.ErrDenied, nil)},
		404: {skiff.ErrNotFound},
		409: {failed(skiff.ErrRejected, nil), failed(skiff.ErrConflict, nil), lock.ErrTaken},
		410: {failed(nil, skiff.ErrCompacted)},
		413: {failed(skiff.ErrTooLarge, nil), &http.MaxBytesError{}, &url.Error{Err: &http.MaxBytesError{}}},
		500: {
			&table.DecodeError{Err: skiff.ErrNotFound},
			io.ErrUnexpectedEOF,
			&url.Error{Op: "Post", Err: context.DeadlineExceeded},
		},
		503: {
			failed(skiff.ErrNotApplied, skiff.ErrNoLeader),
			failed(skiff.ErrCorrupt, nil),
			failed(skiff.ErrTooManyLeases, nil),
			failed(skiff.ErrConflict, context.DeadlineExceeded),
			failed(skiff.ErrRejected, skiff.ErrViewLost),
		},
		504: {
			failed(skiff.ErrUnknownOutcome, skiff.ErrNoLeader),
			failed(skiff.ErrUnknownOutcome, skiff.ErrNoSpace),
			failed(skiff.ErrSessionExpired, nil),
		},
		507: {failed(skiff.ErrNotApplied, skiff.ErrNoSpace), failed(skiff.ErrNoSpace, context.DeadlineExceeded)},
	} {
		for _, err := range errs {
			if got := web.Status(fmt.Errorf("wrapped: %w", err)); got != want {
				t.Errorf("%v: status %d, want %d", err, got, want)
			}
		}
	}
}

// 503 would tell the client that its write was not applied.
func TestStatusOfInvalidToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, nil).Node(0).DB()
		if _, err := db.Resolve(t.Context(), ""); web.Status(err) != 400 {
			t.Errorf("%v has status %d, want 400", err, web.Status(err))
		}
	})
}

// A client that disconnects cancels the handler's own HTTP calls.
func TestCanceledCallHidesNoOtherError(t *testing.T) {
	h := newFailingHandler()
	for _, err := range []error{&url.Error{Op: "Get", Err: context.Canceled}, errors.New("the program's own")} {
		if lines := h.request(t, "/", err); len(lines) != 1 {
			t.Errorf("%v: logged %q, want one line", err, lines)
		}
	}
}

// An Update that runs out of time under contention matches ErrRejected, but may be repeated.
func TestStatusOfStarvedUpdate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, nil).Node(0).DB()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		err := db.Update(ctx, func(tx *skiff.Tx) error {
			_, _ = tx.Get([]byte("k"))
			clustertest.MustPut(t, db, "k", time.Now().String()) // another writer
			time.Sleep(300 * time.Millisecond)
			return tx.Put([]byte("k"), nil)
		})

		if !errors.Is(err, skiff.ErrRejected) || web.Status(err) != 503 {
			t.Errorf("%v has status %d; want ErrRejected with 503", err, web.Status(err))
		}
	})
}
