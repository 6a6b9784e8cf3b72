package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
)

func init() { generators["create"] = writeCreatePermission }

// writeCreatePermission grants a role the create permission, and issues an access token for it.
func writeCreatePermission(ctx context.Context, s *sample) error {
	tls, err := s.certificates(ctx)
	if err != nil {
		return err
	}
	node, err := s.start(ctx, "node", skiff.Options{TLS: tls})
	if err != nil {
		return err
	}

	cluster := node.DB().Cluster()
	err = errors.Join(
		cluster.Grant(ctx, "root", skiff.Rights{Administer: true}),
		cluster.Grant(ctx, "sensor", skiff.Rights{Create: [][]byte{[]byte("event/")}}))
	if err != nil {
		return err
	}
	if s.facts["token"], err = cluster.NewToken(ctx, "sensor"); err != nil {
		return err
	}

	_, err = node.DB().As("sensor").PutIfAbsent(ctx, []byte("event/1"), []byte("old"))
	return err
}
