package node

import (
	"cmp"
	"context"
	"log/slog"
	"sync"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/jobs"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// serveJobs runs the links and mirrors that are stored in a node's cluster, until ctx is done. In a
// group that is not trusted, it only stores why they do not run.
func (s *nodeServer) serveJobs(ctx context.Context, node *skiff.Node) {
	if reason := s.trusted.refusal(node.Address()); reason != nil {
		ctx = jobs.WithRefusal(ctx, reason)
	}

	var running sync.WaitGroup
	running.Go(func() { _ = serveLinks(ctx, s.e, node, s.tls, s.options.Logger) }) // both return only ctx's error
	running.Go(func() { _ = serveMirrors(ctx, s.e, node, s.tls, s.options.Logger) })
	running.Wait()
}

// remoteDialer returns a function that connects to another cluster, the partner of a link or the
// source of a mirror. The function uses remoteTLS, or base.TLS if remoteTLS is nil. If the other
// cluster then refuses the node's own certificate, the error suggests the given flag.
func remoteDialer(
	e *cli.Env, base skiff.DialOptions, flag string,
) func(ctx context.Context, nodes []string, remoteTLS *skiff.TLS) (*skiff.DB, error) {
	return func(ctx context.Context, nodes []string, remoteTLS *skiff.TLS) (*skiff.DB, error) {
		o := base
		o.TLS = cmp.Or(remoteTLS, base.TLS)
		db, _, err := e.Open(ctx, nodes, o)
		if remoteTLS == nil {
			err = cli.WithOtherCertificate(err, flag)
		}
		return db, err
	}
}

// serveLinks runs the links (active-active replication) of a node's cluster until ctx is done.
func serveLinks(ctx context.Context, e *cli.Env, node *skiff.Node, nodeTLS *skiff.TLS, logger *slog.Logger) error {
	dial := remoteDialer(e, cli.WithHighestLimits(skiff.DialOptions{TLS: nodeTLS}), "--partner-cert")
	return link.ServePartners(ctx, node, func(ctx context.Context, p link.Partner) (*skiff.DB, error) {
		return dial(ctx, p.Nodes, p.TLS)
	}, logger)
}

// serveMirrors runs the mirrors (asynchronous replicas of other clusters) that are stored in a
// node's cluster, until ctx is done.
func serveMirrors(ctx context.Context, e *cli.Env, node *skiff.Node, nodeTLS *skiff.TLS, logger *slog.Logger) error {
	dial := remoteDialer(e, skiff.DialOptions{TLS: nodeTLS}, "--from-cert")
	return mirror.ServeStored(ctx, node, func(ctx context.Context, m mirror.Stored) (*skiff.DB, error) {
		return dial(ctx, m.Nodes, m.TLS)
	}, logger)
}
