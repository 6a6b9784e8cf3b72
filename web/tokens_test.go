package web_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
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
	if got := c.Node(0).Stats().Clients.Connections; got > 1 {
		t.Errorf("got %d connections, want only the gateway's own", got)
	}
}

func TestGatewayKeepsNothingForUnknownTokens(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, gateway, token := startGateway(t)
		for i := range 20 {
			wantStatusWithToken(t, gateway, "GET /kv/k", fmt.Sprint("login-", i), http.StatusUnauthorized)
		}
		wantSharedConnection(t, c)

		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusOK)
		require.NoError(t, c.Node(0).DB().Cluster().RevokeTokens(t.Context(), "app"))
		wantStatusWithToken(t, gateway, "GET /kv/k", token, http.StatusUnauthorized)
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
		wantStatusWithToken(t, gateway, "GET /kv/k", "login", http.StatusUnauthorized)
	})
}

func TestWatchEndsWithTheSecretOfItsToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		file := filepath.Join(t.TempDir(), "secret")
		setSecrets := func(text string) {
			require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
			time.Sleep(30 * time.Second)
		}
		setSecrets(old)
		c := clustertest.Prepare(t, 1, func(o *skiff.Options) { o.TLS = &skiff.TLS{SecretFile: file} })
		c.StartAll()
		db := c.Node(0).DB()
		clustertest.GrantAllKeys(t, db)

		watchWithNewToken := func() <-chan int {
			token, err := db.Cluster().NewToken(t.Context(), "app")
			require.NoError(t, err)
			ended := make(chan int, 1)
			go func() { ended <- callWithToken(t.Context(), web.Handler(db, web.Options{}), "GET /watch", token).Code }()
			return ended
		}

		ofOld := watchWithNewToken()
		setSecrets(old + "\n" + newest)
		ofNewest := watchWithNewToken()
		if len(ofOld) > 0 {
			t.Fatalf("the watch has ended with the status %d, want it to run while its secret is trusted", <-ofOld)
		}

		setSecrets(newest)
		if len(ofOld) != 1 || len(ofNewest) != 0 {
			t.Errorf("ended: got %d with the old token and %d with the new one, want 1 and 0", len(ofOld), len(ofNewest))
		}
	})
}

// The token comes first, then the certificate, then Options.Anonymous. No address or header
// replaces them.
func TestWhoTheCallerIs(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _, token := withoutAdmin(t)
		db := c.Node(0).DB()
		for _, role := range []string{"certified", "public"} {
			require.NoError(t, db.Cluster().Grant(t.Context(), role, skiff.Rights{Read: clustertest.Prefixes(role)}))
		}

		certificate := &tls.ConnectionState{
			VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "certified"}}}},
		}
		for _, test := range []struct {
			name      string
			token     string
			tls       *tls.ConnectionState
			anonymous *skiff.DB
			reads     string // the only key that the caller may read; "" means 401 for all
		}{
			{name: "nothing"},
			{name: "nothing but TLS", tls: &tls.ConnectionState{}},
			{name: "anonymous", anonymous: db.As("public"), reads: "public"},
			{name: "a certificate", tls: certificate, anonymous: db, reads: "certified"},
			{name: "a token", token: token, tls: certificate, anonymous: db, reads: "mail/"},
			{name: "an invented token", token: "invented", tls: certificate, anonymous: db},
		} {
			for _, key := range []string{"public", "certified", "mail/"} {
				r := httptest.NewRequest(http.MethodGet, "http://localhost/kv/"+key, nil)
				r.RemoteAddr = "127.0.0.1:1"
				r.TLS = test.tls
				if test.token != "" {
					r.Header.Set("Authorization", "Bearer "+test.token)
				}
				w := httptest.NewRecorder()
				web.Handler(db, web.Options{Anonymous: test.anonymous}).ServeHTTP(w, r)

				want := http.StatusForbidden
				switch test.reads {
				case "":
					want = http.StatusUnauthorized
				case key:
					want = http.StatusNotFound
				}
				if w.Code != want {
					t.Errorf("%s reads %s: got %d %s, want %d", test.name, key, w.Code, w.Body, want)
				}
			}
		}
	})
}

// A client has half-closed its connection, and still waits for the result of its write.
func TestStrangerCannotCancelDisconnectedWrite(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{
			"app":    {Write: clustertest.Prefixes("")},
			"reader": {Read: clustertest.Prefixes("")},
		})
		token, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "app")
		require.NoError(t, err)
		readerToken, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "reader")
		require.NoError(t, err)
		handler := web.Handler(c.Node(0).DB(), web.Options{Timeout: time.Minute})

		c.WantEverywhere("k", c.Put(0, "k")) // so that node 0 knows the token
		c.Isolate(0)
		halfClosed, cancel := context.WithCancel(t.Context())
		cancel()
		status := make(chan int, 1)
		go func() { status <- callWithToken(halfClosed, handler, "PUT /kv/k", token).Code }()
		synctest.Wait()

		wantStatusWithToken(t, handler, "PUT /kv/k", "invented", http.StatusServiceUnavailable)
		handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPut, "http://localhost/kv/k", nil))
		denied := make(chan int, 1)
		go func() { denied <- callWithToken(t.Context(), handler, "PUT /kv/k", readerToken).Code }()
		synctest.Wait()

		c.Net.Heal()
		if got, reader := <-status, <-denied; got != http.StatusNoContent || reader != http.StatusForbidden {
			t.Errorf("got %d, and %d for the reader; want 204 and 403", got, reader)
		}
	})
}
