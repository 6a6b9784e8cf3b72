// Browser serves a page that is a client of a cluster, and that keeps a copy to read offline. It
// builds the page, starts a node with its gateway on loopback, and prints the page's address.
//
//	go run -C examples/browser .
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/examples/browser/internal/democert"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

// run prints the page's address to out, and serves until ctx is done.
func run(ctx context.Context, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "skiff-browser-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	fmt.Fprintln(os.Stderr, "Building the page. The first build can take a few minutes.")
	page, err := buildPage(ctx, dir)
	if err != nil {
		return err
	}

	tls, err := democert.Create(dir)
	if err != nil {
		return err
	}
	address, err := freeAddress()
	if err != nil {
		return err
	}
	node, err := startNode(ctx, address, tls)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Stop(context.Background())) }()

	token, err := newVisitorToken(ctx, node.DB().Cluster())
	if err != nil {
		return err
	}
	return serve(ctx, site{page: page, node: address, caFile: tls.CAFile}, token, out)
}

func freeAddress() (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return listener.Addr().String(), listener.Close()
}

func startNode(ctx context.Context, address string, tls *skiff.TLS) (*skiff.Node, error) {
	node, err := skiff.New(address, skiff.Options{InMemory: true, TLS: tls})
	if err != nil {
		return nil, err
	}
	return node, node.Start(ctx)
}

// newVisitorToken returns an access token that permits only the keys below notes/.
func newVisitorToken(ctx context.Context, cluster skiff.Cluster) (string, error) {
	notes := [][]byte{[]byte("notes/")}
	if err := cluster.Grant(ctx, "visitor", skiff.Rights{Read: notes, Write: notes}); err != nil {
		return "", err
	}

	return cluster.NewToken(ctx, "visitor")
}

// serve serves the site on a free port until ctx is done.
func serve(ctx context.Context, s site, token string, out io.Writer) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}

	origin := "http://" + listener.Addr().String()
	// A browser sends the fragment to no server, so the token stays out of access logs.
	fmt.Fprintf(out, "%s/#token=%s\n", origin, token)
	fmt.Fprintln(os.Stderr, "Open this address in two tabs. Ctrl-C stops the node, and discards its data.")

	server := &http.Server{Handler: s.handler(origin), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	return server.Serve(listener)
}
