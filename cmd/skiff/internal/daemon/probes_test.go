package daemon

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/web"
)

// failedNode is a node that has failed.
type failedNode struct{}

func (failedNode) State() skiff.State { return skiff.StateFailed }

func (failedNode) Stats() skiff.Stats { return skiff.Stats{State: skiff.StateFailed} }

// A node that is waiting for peers, or has not started yet, is healthy but not ready. A failed node
// is not healthy.
func TestProbesOfNodesThatAreNotReady(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(3)
	require.NoError(t, err)

	alone, err := skiff.New(addresses[0], skiff.Options{InMemory: true, Peers: addresses[1:2]})
	if err == nil {
		err = alone.Start(t.Context())
	}
	require.NoError(t, err)
	defer func() {
		if err := alone.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}()

	idle, err := skiff.New(addresses[2], skiff.Options{InMemory: true})
	require.NoError(t, err)

	for _, test := range []struct {
		node    ProbeTarget
		state   string
		healthz int
	}{
		{alone, "follower", 200}, {idle, "stopped", 200}, {failedNode{}, "failed", 503},
	} {
		mux := http.NewServeMux()
		addProbes(mux, test.node)
		for path, want := range map[string]struct {
			status int
			body   string
		}{
			"/healthz": {test.healthz, test.state + "\n"},
			"/readyz":  {503, "not ready: " + test.state + "\n"},
		} {
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			if w.Code != want.status || w.Body.String() != want.body {
				t.Errorf("%s of a node that is %s: got %d %q, want %d %q",
					path, test.state, w.Code, w.Body, want.status, want.body)
			}
		}
	}
}

// HAProxy 2.6 sends OPTIONS for "option httpchk /readyz".
func TestProbesWithEachMethod(t *testing.T) {
	t.Parallel()
	unstarted, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true})
	require.NoError(t, err)

	for port, handler := range map[string]http.Handler{
		"--api":  withProbes(unstarted, web.Handler(unstarted.DB(), web.Options{})),
		"--http": new(HTTPOptions).Handler(unstarted),
	} {
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
			for path, want := range map[string]int{"/healthz": 200, "/readyz": 503} {
				w := httptest.NewRecorder()
				handler.ServeHTTP(w, httptest.NewRequest(method, "http://localhost"+path, nil))
				if w.Code != want {
					t.Errorf("%s %s at the port of %s: got %d, want %d", method, path, port, w.Code, want)
				}
			}
		}
	}
}
