package daemon

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Idle keep-alive connections do not lock out other clients, and the number of open connections
// stays bounded.
func TestHTTPConnectionsAreBounded(t *testing.T) {
	const most, clients = 4, 20
	for _, secured := range []bool{false, true} {
		conns := newHTTPConns(most)
		holds, release := make(chan struct{}, clients), make(chan struct{})
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/long" {
				holds <- struct{}{}
				<-release
			}
		}))

		idle := make(chan struct{}, clients)
		server.Config.ConnState = func(c net.Conn, state http.ConnState) {
			conns.onStateChange(c, state)
			if state == http.StateIdle {
				idle <- struct{}{}
			}
		}

		if secured {
			server.StartTLS()
		} else {
			server.Start()
		}

		get := func(c *http.Client, path string) error {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, nil)
			if err != nil {
				return err
			}
			answer, err := c.Do(r)
			if err != nil {
				return err
			}
			_, err = io.Copy(io.Discard, answer.Body)
			_ = answer.Body.Close()
			if err == nil {
				<-idle // the server marks a connection idle only after it has sent the response
			}
			return err
		}

		client := func() *http.Client {
			transport := server.Client().Transport.(*http.Transport).Clone()
			transport.DialContext = (&net.Dialer{}).DialContext
			t.Cleanup(transport.CloseIdleConnections)
			return &http.Client{Transport: transport}
		}

		var all []*http.Client
		for range clients {
			all = append(all, client())
		}

		for range 3 {
			for i, c := range all {
				if err := get(c, "/"); err != nil {
					t.Errorf("client %d, TLS %v: %v", i, secured, err)
				}
				conns.mu.Lock()
				if len(conns.conns) > most {
					t.Errorf("%d connections are open, want at most %d", len(conns.conns), most)
				}
				conns.mu.Unlock()
			}
		}

		// Requests that are being served are not interrupted. They use new connections, because
		// net/http repeats a GET that fails on a reused one.
		ended := make(chan error, most)
		for i := range most {
			go func() { ended <- get(client(), "/long") }()
			select {
			case <-holds:
			case err := <-ended:
				t.Fatalf("client %d, TLS %v: %v", i, secured, err)
			}
		}
		if err := get(client(), "/"); err == nil {
			t.Error("a request succeeded while all connections were busy, want an error")
		}

		close(release)
		for range most {
			if err := <-ended; err != nil {
				t.Errorf("a request under way: %v", err)
			}
		}
		if err := get(client(), "/"); err != nil {
			t.Errorf("when they have ended: %v", err)
		}
		server.Close()
	}
}

// Over HTTP/2, concurrent requests on one connection are capped at the connection limit. An excess
// watch loses its connection, which makes an EventSource retry. Other excess requests get an error
// response.
func TestHTTPRequestsAreBounded(t *testing.T) {
	const most = 4
	conns, holds, release := newHTTPConns(most), make(chan struct{}, most), make(chan struct{})
	server := httptest.NewUnstartedServer(conns.limitRequests(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			holds <- struct{}{}
			<-release
		}
	})))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	get := func(path string) (status int, err error) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, nil)
		if err != nil {
			return 0, err
		}
		answer, err := server.Client().Do(r)
		if err != nil {
			return 0, err
		}
		return answer.StatusCode, answer.Body.Close()
	}

	var running sync.WaitGroup
	for range most {
		running.Go(func() {
			if status, err := get("/long"); status != http.StatusOK {
				t.Errorf("a request under way: got status %d, %v; want 200", status, err)
			}
		})
		<-holds
	}

	if status, err := get("/kv"); status != http.StatusServiceUnavailable {
		t.Errorf("a request above the limit: got status %d, %v; want 503", status, err)
	}
	if status, err := get("/healthz"); status != http.StatusOK {
		t.Errorf("a probe above the limit: got status %d, %v; want 200", status, err)
	}
	if status, err := get("/watch"); err == nil {
		t.Errorf("a watch above the limit: got status %d, want a connection error", status)
	}

	close(release)
	running.Wait()
	for _, path := range []string{"/kv", "/watch"} {
		if status, err := get(path); status != http.StatusOK {
			t.Errorf("%s after the long requests: got status %d, %v; want 200", path, status, err)
		}
	}
}

// A web page from an allowed origin can read the "too many requests" response, even if the browser
// sends a CORS preflight first.
func TestPagesCanReadRefusals(t *testing.T) {
	api := AddAPIFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	api.Address, api.Origins, api.Conns = "127.0.0.1:0", []string{"https://App.example:443/"}, 1
	require.NoError(t, api.Check(&skiff.Options{}, false, false))

	var handler http.Handler
	refused := func(method, path, origin string) http.Header {
		r, w := httptest.NewRequestWithContext(t.Context(), method, path, nil), httptest.NewRecorder()
		r.Header.Set("Origin", origin)
		handler.ServeHTTP(w, r)
		if want := map[string]int{"PUT": http.StatusServiceUnavailable, "OPTIONS": http.StatusNoContent}[method]; w.Code != want {
			t.Errorf("%s %s of %s: got status %d, want %d", method, path, origin, w.Code, want)
		}
		if method == http.MethodPut && !strings.Contains(w.Body.String(), `"kind":"unavailable"`) {
			t.Errorf("the refusal is %s, want its kind in it", w.Body)
		}
		return w.Header()
	}

	admitted := 0
	// The checks run inside the first request, while that holds the only slot.
	handler = api.NewServer(&cli.Env{Stderr: io.Discard}, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		admitted++
		if admitted > 1 {
			return
		}
		for _, request := range []struct{ method, path string }{
			{method: "OPTIONS", path: "/kv/k"},
			{method: "PUT", path: "/kv/k"},
			{method: "OPTIONS", path: "/watch"},
		} {
			for origin, want := range map[string]string{"https://app.example": "https://app.example", "https://evil.example": ""} {
				if got := refused(request.method, request.path, origin).Get("Access-Control-Allow-Origin"); got != want {
					t.Errorf("%s of %s: the allowed origin is %q, want %q", request, origin, got, want)
				}
			}
		}
	})).Handler

	handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/kv/k", nil))
	if admitted != 1 {
		t.Errorf("the handler ran for %d requests, want only the first", admitted)
	}
}
