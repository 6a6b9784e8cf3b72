package sites

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/link"
)

func newLinkRemoveCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a link",
		Long: `Remove the link with a partner. Both clusters keep their data. Copies of keys
with a TTL then expire at their deadlines, and copies of keys with a lease are
deleted. If the partner has such copies, the command connects to it.

If you link the clusters again, they are checked like new ones. Keys that you
have deleted here in the meantime are deleted in the partner only with --accept.`,
		Example: `  skiff link remove paris`,
		Args:    cobra.ExactArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		return c.Session(ctx, func(db *skiff.DB) error { return removeLink(ctx, e, c, db, args[0]) })
	}
	return cmd
}

func removeLink(ctx context.Context, e *cli.Env, c *cli.Client, db *skiff.DB, name string) error {
	if err := checkQuorum(db); err != nil {
		return err
	}
	p, err := statusNamed(ctx, db, name)
	if err != nil {
		return err
	}

	// RemovePartner would do this too, but it returns no counts.
	here, err := link.ExpireCopies(ctx, db, p.Status.B.Site, p.Prefix)
	if err == nil {
		printCopies(e, here, "here")
		err = link.RemovePartner(ctx, db, name)
	}
	if err != nil {
		return fmt.Errorf("%w\nthe link may not be removed yet; repeat the command", err)
	}

	if here.Originals > 0 && p.Status.B.Site != "" {
		err = withRemote(ctx, c, p.TLS, p.Nodes, func(remote *skiff.DB) error {
			return expireRemoteCopies(ctx, e, db, remote, p)
		})
	}
	if err != nil { // only a warning, because a link is often removed when its partner is gone
		fmt.Fprintf(e.Stderr, "warning: the link is removed, but the partner's copies of %d keys do not expire: %v\n"+
			"  To let them expire, add the partner again once it is reachable, sync, and remove it.\n",
			here.Originals, err)
	}
	return nil
}

// expireRemoteCopies does nothing if the partner has a link of its own with this cluster.
func expireRemoteCopies(ctx context.Context, e *cli.Env, db, remote *skiff.DB, p link.PartnerStatus) error {
	prefixes, err := link.Linked(ctx, db, remote)
	if err != nil || slices.ContainsFunc(prefixes, func(prefix []byte) bool { return bytes.Equal(prefix, p.Prefix) }) {
		return err
	}

	there, err := link.ExpireCopies(ctx, remote, p.Status.A.Site, p.Prefix)
	printCopies(e, there, "in the partner")
	return err
}

func printCopies(e *cli.Env, copies link.Copies, where string) {
	if copies.Expiring > 0 {
		fmt.Fprintf(e.Stderr, "%d copied keys expire %s at their deadlines\n", copies.Expiring, where)
	}
	if copies.Deleted > 0 {
		fmt.Fprintf(e.Stderr, "%d copied keys had a lease, and are deleted %s\n", copies.Deleted, where)
	}
	if copies.Permanent > 0 {
		fmt.Fprintf(e.Stderr, "%d copied keys with an unknown deadline are now permanent %s\n", copies.Permanent, where)
	}
}
