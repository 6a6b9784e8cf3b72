package main

import (
	"context"
	"errors"
	"os"
	"os/exec"

	"github.com/skiffdb/skiff"
)

func init() { generators["secret"] = writeSecret }

// writeSecret writes a cluster with a secret, and with a role but no admin. The sample has the
// role's access token, which carries the secret's fingerprint, and a client certificate for it.
func writeSecret(ctx context.Context, s *sample) error {
	secret, err := exec.CommandContext(ctx, s.command, "secret").Output()
	if err != nil {
		return err
	}
	if err := os.WriteFile(s.path("secret"), secret, 0o600); err != nil {
		return err
	}

	node, err := s.start(ctx, "node", skiff.Options{TLS: &skiff.TLS{SecretFile: s.path("secret")}})
	if err != nil {
		return err
	}

	cluster, orders := node.DB().Cluster(), [][]byte{[]byte("order/")}
	if err := cluster.Grant(ctx, "shop", skiff.Rights{Read: orders, Write: orders}); err != nil {
		return err
	}
	if s.facts["token"], err = cluster.NewToken(ctx, "shop"); err != nil {
		return err
	}

	return errors.Join(
		put(node.DB().As("shop"), "order/1", "old"),
		s.run(ctx, "cert", "client", "shop", "--secret-file", "secret", "--dir", "certificates"))
}
