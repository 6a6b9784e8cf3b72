package web_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/web"
)

// Behind a proxy, one client's slow downloads do not delay another client's read if the handler can
// tell the two apart, or if the proxy is local.
func TestCallersBehindProxy(t *testing.T) {
	t.Parallel()
	certified := &tls.ConnectionState{
		VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "app"}}}},
	}
	byHeader := func(r *http.Request) string { return r.Header.Get("X-User") }
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.PrepareTLS(t, clustertest.NewAuthority(t), 1)
		c.StartAll()
		ctx, db := clustertest.Context(t), c.Node(0).DB()
		require.NoError(t, db.Cluster().Grant(ctx, "app", skiff.Rights{Read: clustertest.Prefixes("")}))

		tokens := map[string]string{}
		for _, user := range []string{"slow", "other"} {
			token, err := db.Cluster().NewToken(ctx, "app")
			require.NoError(t, err)
			tokens[user] = token
		}

		for i := range 4 { // a caller's share holds three
			clustertest.MustPut(t, db, fmt.Sprint("picture", i), strings.Repeat("x", picture))
		}
		clustertest.MustPut(t, db, "page", strings.Repeat("x", 100_000))

		for _, test := range []struct {
			name, proxy string
			tls         *tls.ConnectionState
			tokens      map[string]string
			caller      func(*http.Request) string
			delayed     bool
		}{
			{name: "nothing tells them apart", proxy: "10.0.0.1:1", delayed: true},
			{name: "tokens without TLS", proxy: "10.0.0.1:1", tokens: tokens},
			{name: "tokens through a proxy with a certificate", proxy: "10.0.0.1:1", tls: certified, tokens: tokens},
			{name: "Options.Caller", proxy: "10.0.0.1:1", caller: byHeader},
			{name: "loopback", proxy: "127.0.0.1:1"},
			{name: "IPv6 loopback with a certificate", proxy: "[::1]:1", tls: certified},
			{name: "a Unix socket", proxy: "@"},
			{
				name:    "loopback, one token",
				proxy:   "127.0.0.1:1",
				tokens:  map[string]string{"slow": tokens["slow"], "other": tokens["slow"]},
				delayed: true,
			},
		} {
			handler := openHandler(db, web.Options{Memory: 8 << 20, Caller: test.caller})

			as := func(user string) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					r.RemoteAddr, r.TLS = test.proxy, test.tls
					r.Header.Set("X-User", user)
					if token := test.tokens[user]; token != "" {
						r.Header.Set("Authorization", "Bearer "+token)
					}
					handler.ServeHTTP(w, r)
				})
			}

			var finish []func()
			for i := range 4 {
				_, goOn, _ := load(t, as("slow"), fmt.Sprint("/kv/picture", i), 1)
				finish = append(finish, goOn)
			}
			time.Sleep(time.Second) // for token checks

			answer, _ := visit(t.Context(), as("other"), "", "/kv/page")
			time.Sleep(time.Second)
			if body, ended := answer(); ended == test.delayed || ended && len(body) != 100_000 {
				t.Errorf("%s: the read has %d bytes, finished: %v; want finished: %v, and then 100000 bytes",
					test.name, len(body), ended, !test.delayed)
			}

			for _, goOn := range finish {
				goOn()
			}
			synctest.Wait()
		}
	})
}
