package sites

import (
	"bytes"
	"context"
	"errors"
	"fmt"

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
deleted. For the partner's copies, the command connects to the partner. If that
fails, the link is only paused, until you repeat the command. If the cluster has
paused the link by itself, the command leaves the partner alone.

If you link the clusters again, they are checked like new ones. Keys that you
have deleted here in the meantime are deleted in the partner only with --accept.`,
		Example: `  skiff link remove paris`,
		Args:    cobra.ExactArgs(1),
	}

	force := cmd.Flags().Bool("force", false, "remove the link even if the partner's copies then never expire")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		return c.Session(ctx, func(db *skiff.DB) error { return removeLink(ctx, e, c, db, args[0], *force) })
	}
	return cmd
}

// removeLink deletes the partner last, so that the command can be repeated after any failure.
func removeLink(ctx context.Context, e *cli.Env, c *cli.Client, db *skiff.DB, name string, force bool) error {
	if err := checkQuorum(db); err != nil {
		return err
	}
	p, err := statusNamed(ctx, db, name)
	if err != nil {
		return err
	}

	if p.Changed && !force {
		return errors.New("the link has not run since its addresses or its prefix changed, so the partner's copies of " +
			"expiring keys would stay forever; resume and sync it first, or add --force if no key expires or the partner is gone")
	}

	if !p.Paused {
		p.Paused = true
		if err := link.SetPartner(ctx, db, p.Partner); err != nil {
			return err
		}
	}

	// RemovePartner would do this too, but it returns no counts.
	here, err := link.ExpireCopies(ctx, db, p.Status.B.Site, p.Prefix)
	if err != nil {
		return fmt.Errorf("%w\nthe link is paused, but not removed; repeat the command", err)
	}
	printCopies(e, here, "here")

	// In a copy of a cluster, the partner's copies belong to the original's link.
	if p.PauseReason != "" && here.Found && !force {
		return fmt.Errorf("%w, and not removed: %s, and repeat the command; in a copy, add --force",
			link.ErrPaused, p.PauseReason)
	}
	if p.PauseReason == "" && p.Status.B.Site != "" { // without a site id, the partner is unknown
		err = withRemote(ctx, c, p.TLS, p.Nodes, func(remote *skiff.DB) error {
			return expireRemoteCopies(ctx, e, remote, p)
		})
	}
	if err != nil && here.Found && !force {
		return fmt.Errorf("%w\nthe link is paused, but not removed, because the partner's copies of expiring keys "+
			"would stay forever; repeat the command, or add --force if the partner is gone", err)
	}

	return link.RemovePartner(ctx, db, name)
}

// expireRemoteCopies does nothing if the partner has a link of its own with this cluster.
func expireRemoteCopies(ctx context.Context, e *cli.Env, remote *skiff.DB, p link.PartnerStatus) error {
	partners, err := link.Partners(ctx, remote)
	if err != nil {
		return err
	}
	for _, reverse := range partners {
		if reverse.Status.B.Site == p.Status.A.Site && bytes.Equal(reverse.Prefix, p.Prefix) {
			fmt.Fprintf(e.Stderr, "warning: the clusters stay linked until you remove the link %q in the partner too\n",
				reverse.Name)
			return nil
		}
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
