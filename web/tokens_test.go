package web_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/web"
)

// callWithToken sends a request without TLS, as a proxy that terminates TLS does.
func callWithToken(ctx context.Context, h http.Handler, request, token string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, nil)
	r.Header.Set("Authorization", "Bearer "+token)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func wantStatusWithToken(t *testing.T, h http.Handler, request, token string, want int) {
	t.Helper()
	if w := callWithToken(t.Context(), h, request, token); w.Code != want {
		t.Errorf("%s: got %d %s, want %d", request, w.Code, w.Body, want)
	}
}

// startGateway returns a handler on a client of a cluster with access control, and a token that may
// read the key "k".
func startGateway(t *testing.T) (c *clustertest.Cluster, gateway http.Handler, token string) {
	c, ca := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("")}})
	token, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "app")
	require.NoError(t, err)
	c.WantEverywhere("k", c.Put(0, "k"))
	return c, web.Handler(c.As(ca, "app"), web.Options{}), token
}

func wantSharedConnection(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	if got := c.Node(0).Stats().Clients.Connections; got > 2 {
		t.Errorf("got %d connections, want the gateway's own, and one for all unknown tokens", got)
	}
}

func TestGatewayKeepsNothingForUnknownTokens(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, gateway, token := startGateway(t)
		for i := range 20 {
			wantStatusWithToken(t, gateway, "GET /kv/k", fmt.Sprint("login-", i), http.StatusForbidden)
		}
		wantSharedConnection(t, c)

		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusOK)
		require.NoError(t, c.Node(0).DB().Cluster().RevokeTokens(t.Context(), "app"))
		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusForbidden)
	})
}

func TestFailedTokenCheckDoesNotDecideAccess(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, gateway, token := startGateway(t)

		c.Stop(0)
		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusServiceUnavailable)
		wantStatusWithToken(t, gateway, "GET /kv/k", "login", http.StatusServiceUnavailable)

		c.Start(0)
		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusOK)
		wantStatusWithToken(t, gateway, "GET /kv/k", "login", http.StatusForbidden)
	})
}

func TestUnknownTokensWorkWithoutAccessControl(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		gateway := web.Handler(clustertest.Dial(c), web.Options{})
		wantStatusWithToken(t, gateway, "PUT /kv/k", "login", http.StatusNoContent)
		c.WantEverywhere("k", "")

		c.Stop(1) // without a leader, no node can tell that a token is unknown
		for i := range 5 {
			wantStatusWithToken(t, gateway, "GET /kv/k?read=stale", fmt.Sprint("login-", i), http.StatusOK)
		}
		wantSharedConnection(t, c)
	})
}

func TestWatchesOfUnknownTokensExceedOneConnection(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		gateway := web.Handler(clustertest.Dial(clustertest.New(t, 1, nil)), web.Options{})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()

		var watches sync.WaitGroup
		for i := range protocol.MaxWatches + 1 {
			watches.Go(func() {
				w := callWithToken(ctx, gateway, "GET /watch", fmt.Sprint("login-", i))
				if !strings.Contains(w.Body.String(), "id: ") {
					t.Errorf("got %d %s, want a progress notification", w.Code, w.Body)
				}
			})
		}
		watches.Wait()
	})
}
