package main

import (
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skiffprom"
	"github.com/skiffdb/skiff/web"
)

// monitor serves /metrics and /readyz of this machine's node, also while the machine is passive. It
// has its own port, so that only the active machine passes a TCP health check on the notes' port.
type monitor struct {
	routes atomic.Pointer[http.ServeMux] // nil until a node has started
}

// setNode is the OnNode callback. A repair starts a new node, and a registry refuses a second
// collector with the same metrics. So each call replaces the registry and the handlers.
func (m *monitor) setNode(_ string, node *skiff.Node) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(skiffprom.New(node))
	routes := http.NewServeMux()
	routes.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	routes.Handle("/readyz", web.Probes(node, nil))
	m.routes.Store(routes)
}

func (m *monitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	routes := m.routes.Load()
	if routes == nil {
		http.Error(w, "no node is running: it is starting, or SKIFF_ADDRESS is not set", http.StatusServiceUnavailable)
		return
	}
	routes.ServeHTTP(w, r)
}

// serve serves m at address, until stop is called.
func (m *monitor) serve(address string) (stop func(), err error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}

	server := &http.Server{Handler: m, ReadTimeout: 10 * time.Second}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(listener); err != http.ErrServerClosed {
			log.Printf("monitoring has stopped: %v", err)
		}
	}()
	return func() { _ = server.Close(); <-done }, nil
}
