package web_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// Over TLS, each caller has the permissions of its access token or of its certificate's role. A
// caller with neither is refused.
func TestRoles(t *testing.T) {
	c, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{
		"mail": {Read: clustertest.Prefixes("mail/"), Write: clustertest.Prefixes("mail/")},
	})

	server := httptest.NewUnstartedServer(web.Handler(c.Node(0).DB(), web.Options{}))
	layer, err := secure.New(secure.Config(*authority.MemberTLS("/ip4/127.0.0.1/tcp/1")))
	require.NoError(t, err)
	server.Listener = tls.NewListener(server.Listener, layer.HTTP())
	server.Start()
	defer server.Close()
	url := strings.Replace(server.URL, "http:", "https:", 1)

	token, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "mail")
	require.NoError(t, err)

	for _, test := range []struct {
		role, path string
		want       int
	}{
		{"bearer " + token, "/kv/mail/1", 204}, {"Bearer " + token, "/kv/other", 403},
		{"Bearer none", "/kv/mail/1", 401},
		{"mail", "/kv/mail/1", 204}, {"mail", "/kv/other", 403}, {"nobody", "/kv/mail/1", 403}, {"", "/kv/mail/1", 401},
	} {
		config := &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the test is about the client's certificate
		byToken := strings.Contains(test.role, " ")
		if test.role != "" && !byToken {
			files := authority.Files(authority.Client(test.role, time.Hour))
			pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
			require.NoError(t, err)
			config.Certificates = []tls.Certificate{pair}
		}

		client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, url+test.path, strings.NewReader("v"))
		require.NoError(t, err)
		if byToken {
			r.Header.Set("Authorization", test.role)
		}

		answer, err := client.Do(r)
		require.NoError(t, err)
		_ = answer.Body.Close()
		client.CloseIdleConnections()

		if answer.StatusCode != test.want {
			t.Errorf("%q puts %s: %d, want %d", test.role, test.path, answer.StatusCode, test.want)
		}
	}
}

// An unknown token is refused, also beside a certificate, and without TLS.
func TestInventedTokens(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a, token := withoutAdmin(t)
		ctx, cluster := clustertest.Context(t), c.Node(0).DB().Cluster()
		handlers := map[string]http.Handler{
			"a client": web.Handler(c.As(a, "mail"), web.Options{Timeout: 2 * time.Second}),
		}
		for i := range 3 {
			handlers[c.Addrs[i]] = web.Handler(c.Node(i).DB(), web.Options{Timeout: 2 * time.Second})
		}

		certificate := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		check := func(url string, state *tls.ConnectionState, authorization string, status int) {
			t.Helper()
			for on, handler := range handlers {
				r := httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil)
				r.TLS = state
				r.Header.Set("Authorization", authorization)
				answer := httptest.NewRecorder()
				handler.ServeHTTP(answer, r)

				if asks := answer.Header().Get("WWW-Authenticate") == "Bearer"; answer.Code != status ||
					asks != (status == 401) {
					t.Errorf("%q for %s on %s: %d %s, want %d",
						authorization, url, on, answer.Code, answer.Body, status)
				}
				if _, secret, _ := strings.Cut(authorization, " "); secret != "" &&
					strings.Contains(answer.Body.String(), secret) {
					t.Errorf("the response leaks the token: %s", answer.Body)
				}
			}
		}

		const key = "https://localhost/kv/k"
		plain, anybody := (*tls.ConnectionState)(nil), &tls.ConnectionState{}
		check(key, anybody, "", 401)
		check(key, anybody, "Basic YTpi", 401)
		check(key, anybody, "Basic "+token, 401)
		check(key, anybody, "Bearer", 401)
		check(key, anybody, "Bearer invented", 401)
		check(key, anybody, "Bearer "+token, 200)
		check(key, certificate, "Bearer invented", 401)
		check(key, certificate, "", 403) // the certificate names no role
		check(key, plain, "Bearer invented", 401)

		for i := range 3 {
			c.Isolate(i)
		}
		check(key, anybody, "Bearer invented", 503)
		check(key+"?read=stale", anybody, "Bearer "+token, 200)
		c.Net.Heal()
		c.WaitReady()

		require.NoError(t, cluster.RevokeTokens(ctx, "mail"))
		for i := range 3 {
			clustertest.WantValue(t, c.Node(i).DB(), "k", "v") // so that each has applied it
		}
		check(key, anybody, "Bearer "+token, 401)
	})
}

// If the cluster refuses the gateway's own credentials, callers are not told that their tokens are
// invalid.
func TestHandlerThatIsRefused(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a, token := withoutAdmin(t)
		ctx, cluster := clustertest.Context(t), c.Node(0).DB().Cluster()

		require.NoError(t, cluster.Grant(ctx, "gateway", skiff.Rights{Read: clustertest.Prefixes("")}))
		own, err := cluster.NewToken(ctx, "gateway")
		require.NoError(t, err)
		db, err := skiff.Dial(ctx, c.Addrs, skiff.DialOptions{
			Transport: c.Net.Host("gateway"),
			TLS:       &skiff.TLS{CAFile: a.CaFile},
			Token:     own,
		})
		require.NoError(t, err)
		defer db.Close()

		require.NoError(t, cluster.RevokeTokens(ctx, "gateway"))
		time.Sleep(time.Second) // until each node has applied it

		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "https://localhost/kv/k", nil)
		r.Header.Set("Authorization", "Bearer "+token)
		answer := httptest.NewRecorder()
		web.Handler(db, web.Options{}).ServeHTTP(answer, r)

		if answer.Code != http.StatusForbidden {
			t.Errorf("got %d %s, want status 403", answer.Code, answer.Body)
		}
	})
}

// A handler can be created before its node has started.
func TestTokenBeforeStart(t *testing.T) {
	node, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true})
	require.NoError(t, err)

	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "https://localhost/kv", nil)
	r.Header.Set("Authorization", "Bearer invented")
	answer := httptest.NewRecorder()
	web.Handler(node.DB(), web.Options{}).ServeHTTP(answer, r)

	if answer.Code != http.StatusServiceUnavailable {
		t.Errorf("got %d %s, want status 503", answer.Code, answer.Body)
	}
}

// A watch is closed when its caller's token is revoked.
func TestWatchWithRevokedToken(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _, token := withoutAdmin(t)

		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "https://localhost/watch?prefix=k", nil)
		r.Header.Set("Authorization", "Bearer "+token)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			web.Handler(c.Node(1).DB(), web.Options{}).ServeHTTP(httptest.NewRecorder(), r)
		}()

		synctest.Sleep(5 * time.Minute)
		select {
		case <-ended:
			t.Fatal("the request finished too early")
		default:
		}

		require.NoError(t, c.Node(0).DB().Cluster().RevokeTokens(clustertest.Context(t), "mail"))
		synctest.Sleep(time.Minute)
		select {
		case <-ended:
		default:
			t.Error("the request is still running")
		}
	})
}

// withoutAdmin returns a cluster with TLS but without an admin, its CA, and a token. The
// cluster contains the key k.
func withoutAdmin(t *testing.T) (c *clustertest.Cluster, a *clustertest.Authority, token string) {
	t.Helper()
	a = clustertest.NewAuthority(t)
	c = clustertest.PrepareTLS(t, a, 3)
	c.StartAll()

	cluster := c.Node(0).DB().Cluster()
	require.NoError(t, cluster.Grant(clustertest.Context(t), "mail", skiff.Rights{Read: clustertest.Prefixes("mail/", "k")}))
	token, err := cluster.NewToken(clustertest.Context(t), "mail")
	require.NoError(t, err)
	clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
	return c, a, token
}

// A request is refused if Options.DB does not admit its caller, or if Options.Origins is invalid.
func TestRefusedByOptions(t *testing.T) {
	node, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true}) // not started
	require.NoError(t, err)

	login := func(db *skiff.DB, err error) web.Options {
		return web.Options{DB: func(*http.Request) (*skiff.DB, error) { return db, err }}
	}

	for _, test := range []struct {
		name    string
		options web.Options
		want    int
	}{
		{"no handle", login(nil, nil), 403},
		{"a handle and an error", login(node.DB(), errors.New("wrong password")), 403},
		{"an invalid origin", web.Options{Origins: []string{"app.example"}}, 500},
	} {
		answer := httptest.NewRecorder()
		web.Handler(node.DB(), test.options).ServeHTTP(answer,
			httptest.NewRequest(http.MethodGet, "http://localhost/kv/k", nil))
		if answer.Code != test.want {
			t.Errorf("%s: got %d %s, want %d", test.name, answer.Code, answer.Body, test.want)
		}
	}
}
