// Command embed is an HTTP service on an embedded Skiff node, written to be copied into production
// code. docs/embedding.md explains it.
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
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/net/netutil"

	"github.com/skiffdb/skiff"
)

const (
	defaultTimeout = 5 * time.Second  // of a request; long enough for an election
	stopTimeout    = 10 * time.Second // for the leadership transfer and the last fsync

	// maxConnections leaves file descriptors for the node. Keep it well below the process's limit.
	// Idle connections count too, so keep it above the sum of the load balancers' pools.
	maxConnections = 4096
)

func main() {
	httpAddress, raftAddress, options := parseFlags()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process, which loses no data

	l, err := net.Listen("tcp", httpAddress)
	if err == nil {
		err = run(ctx, l, raftAddress, options)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "embed:", err)
		os.Exit(1)
	}
}

// run serves HTTP on l until ctx is done, or until the node needs a restart. It closes l.
func run(ctx context.Context, l net.Listener, address string, o skiff.Options) error {
	node, err := skiff.New(address, o)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	timeout := cmp.Or(o.RequestTimeout, defaultTimeout)
	started := make(chan struct{})
	watches, cancelWatches := context.WithCancel(context.Background())
	defer cancelWatches()
	server := &http.Server{
		Handler:     newHandler(watches, node, started, timeout),
		ReadTimeout: 10 * time.Second,
		IdleTimeout: 620 * time.Second, // longer than load balancers keep a connection
	}
	server.RegisterOnShutdown(cancelWatches) // Shutdown would wait for them

	// HTTP starts before the node, because liveness probes must pass during a long repair.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	served := make(chan error, 1)
	go func() {
		served <- server.Serve(netutil.LimitListener(l, maxConnections))
		cancel()
	}()
	err = runNode(ctx, node, started)
	// The leader also removes a replica that was only paused. After a restart, that joins again.
	if isReplica := o.Nonvoter || o.LeaveOnStop; errors.Is(err, skiff.ErrNodeRemoved) && !isReplica {
		slog.Info("exiting: the node was removed from its cluster")
		err = nil
	}

	// HTTP stops before the node, because the requests in flight need the node.
	draining, cancelDrain := context.WithTimeout(context.Background(), timeout+time.Second)
	defer cancelDrain()
	if server.Shutdown(draining) != nil {
		_ = server.Close() // disconnects the clients that are too slow
	}
	if serveErr := <-served; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}
	stopping, cancelStop := context.WithTimeout(context.Background(), stopTimeout)
	defer cancelStop()
	return errors.Join(err, node.Stop(stopping))
}

// runNode starts the node, closes started, and waits for a reason to exit. It returns that reason,
// or nil if ctx is done.
//
// It does not wait for a quorum: /readyz reports that, and the node logs which peers it is waiting
// for.
func runNode(ctx context.Context, node *skiff.Node, started chan<- struct{}) error {
	repairable := node.Subscribe(1, skiff.KindRepairable)
	defer repairable.Close()
	switch err := node.Start(ctx); { // repairs a damaged state store from another member
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	}
	close(started)

	select {
	case <-ctx.Done():
		return nil
	case _, open := <-repairable.C:
		if open { // the other voters have a quorum without this node
			return fmt.Errorf("exiting, so that a restart repairs the replica: %s", node.Stats().Damage)
		}
	case <-node.Done():
	}
	return node.Err()
}
