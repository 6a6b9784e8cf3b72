// Command embed is an HTTP service on an embedded Skiff node: the program of docs/embedding.md,
// with flags, ETags, metrics and backups.
//
//	GET, PUT, DELETE /accounts/ID  a row of a typed table, as JSON, with ETag and If-Match
//	GET, POST /counters/NAME       reads or increments a counter
//	GET /healthz, /readyz          liveness and readiness
//	GET /metrics                   for Prometheus
//	GET /leader                    the address of the cluster's leader
//	/kv, /watch, /outcome, ...     the HTTP API of package web, see docs/http.md
//
// Start three of them, each with its own -http, -raft and -dir, and use any:
//
//	embed -http 127.0.0.1:8080 -raft 127.0.0.1:9490 -dir n0 -peers 127.0.0.1:9490,127.0.0.1:9491,127.0.0.1:9492
//
// With -secret-file, it serves HTTPS; see 'skiff cert ca'. Requests for data then need
// "Authorization: Bearer TOKEN", and have the permissions of that token's role; see
// 'skiff access token'.
//
// docs/scaling.md has the flags for a service with many replicas.
//
// Run it under a supervisor. It exits with 1 when its node has failed or needs a repair, and the
// next start does the repair.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/net/netutil"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/web"
)

const (
	defaultTimeout = 5 * time.Second  // of a request; long enough for an election
	readTimeout    = 10 * time.Second // for a request's headers and body

	// maxConnections leaves file descriptors for the node. Keep it well below the process's limit.
	// Idle connections count too, so keep it above the sum of the load balancers' pools.
	maxConnections = 4096
)

func main() {
	httpAddress, raftAddress, backupDir, options := parseFlags()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process, which loses no data

	l, err := net.Listen("tcp", httpAddress)
	if err == nil {
		err = run(ctx, l, raftAddress, backupDir, options)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "embed:", err)
		os.Exit(1)
	}
}

// run serves HTTP on l until ctx is done, or until the node needs a restart. It closes l. If
// backupDir is not empty, it also makes backups.
func run(ctx context.Context, l net.Listener, address, backupDir string, o skiff.Options) error {
	l = netutil.LimitListener(l, maxConnections)
	if o.TLS != nil { // an access token must not cross the network in plain text
		secured, err := o.TLS.Listener(l)
		if err != nil {
			return errors.Join(err, l.Close())
		}
		l = secured
	}

	node, err := skiff.New(address, o)
	if err != nil {
		return errors.Join(err, l.Close())
	}

	timeout := cmp.Or(o.RequestTimeout, defaultTimeout)
	server := &http.Server{
		Handler:      web.Probes(node, newHandler(node, timeout, o.TLS != nil)),
		ReadTimeout:  readTimeout,
		WriteTimeout: max(readTimeout, timeout) + time.Second, // also how long the shutdown waits for requests
		IdleTimeout:  620 * time.Second,                       // longer than load balancers keep a connection
	}

	var services []web.Service
	if backupDir != "" {
		services = append(services, hourlyBackups(node.DB(), backupDir))
	}
	return web.Serve(ctx, node, server, l, services...)
}
