package main

import (
	"cmp"
	"context"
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

// newHandler returns all routes. Requests for data wait until started is closed, and take at most
// timeout each. Watches have no deadline; they are cancelled when the context watches is done.
func newHandler(watches context.Context, node *skiff.Node, started <-chan struct{}, timeout time.Duration) http.Handler {
	status := statusRoutes(node)
	tables := withDeadline(timeout, afterStart(started, timeout, tableRoutes(node.DB())))
	keys := afterStart(started, timeout, web.Handler(node.DB(), web.Options{Timeout: timeout}))

	// Package web must not be behind a ServeMux, which would redirect the key "a//b" to "a/b".
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/"); first {
		case "healthz", "readyz", "metrics", "leader":
			status.ServeHTTP(w, r)
		case "accounts", "counters":
			tables.ServeHTTP(w, r)
		case "watch":
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			defer context.AfterFunc(watches, cancel)()
			keys.ServeHTTP(w, r.WithContext(ctx))
		default:
			keys.ServeHTTP(w, r)
		}
	})
}

// withDeadline gives each request a deadline. Without one, a call with the request's context waits
// for as long as the cluster has no quorum.
func withDeadline(timeout time.Duration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// afterStart holds a request until the node has started, for at most timeout.
func afterStart(started <-chan struct{}, timeout time.Duration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-started:
			next.ServeHTTP(w, r)
		case <-time.After(timeout):
			writeError(w, skiff.ErrNotRunning)
		}
	})
}

// statusRoutes serves from the node's memory, so these routes work without a quorum, and before the
// node has started.
func statusRoutes(node *skiff.Node) http.Handler {
	mux := http.NewServeMux()
	// Liveness must not depend on the quorum, or an outage would restart the surviving nodes too.
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		state := node.State()
		if state == skiff.StateFailed {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprintln(w, state)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if stats := node.Stats(); !stats.Ready {
			http.Error(w, "not ready: "+cmp.Or(stats.WaitingFor, string(stats.State)), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(skiffprom.New(node), collectors.NewGoCollector())
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("/leader", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, node.Leader())
	})
	return mux
}
