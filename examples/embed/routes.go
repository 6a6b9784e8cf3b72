package main

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skiffprom"
	"github.com/skiffdb/skiff/web"
)

// newHandler returns all routes but the probes. Requests for data take at most timeout each. The
// tables need an access token if the cluster has TLS. Without it, there are no roles.
func newHandler(node *skiff.Node, timeout time.Duration, hasTLS bool) http.Handler {
	authorize := func(r *http.Request) (*skiff.DB, error) {
		if !hasTLS {
			return node.DB(), nil
		}
		return node.DB().AsToken(r.Context(), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	}

	status := statusRoutes(node)
	tables := tableRoutes(authorize, timeout)
	keys := web.Handler(node.DB(), web.Options{Timeout: timeout})
	outcomes := web.Handler(node.DB(), web.Options{Timeout: timeout, Anonymous: node.DB().As("")}) // no permissions

	// Package web must not be behind a ServeMux, which would redirect the key "a//b" to "a/b".
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/"); first {
		case "metrics", "leader":
			status.ServeHTTP(w, r)
		case "accounts", "counters":
			tables.ServeHTTP(w, r)
		case "outcome": // resolves the token of a 504, so the tables need it too
			outcomes.ServeHTTP(w, r)
		default: // /kv, /watch, /txn and /lease need an access token, and follow its role
			keys.ServeHTTP(w, r)
		}
	})
}

// statusRoutes serves from the node's memory, so these routes work without a quorum, and before the
// node has started.
func statusRoutes(node *skiff.Node) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(skiffprom.New(node), collectors.NewGoCollector())

	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("/leader", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, node.Leader())
	})
	return mux
}
