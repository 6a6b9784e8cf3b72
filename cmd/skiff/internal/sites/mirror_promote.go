package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/mirror"
)

func newMirrorPromoteCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Make a replica writable and stop its mirror (failover)",
		Long: `Make a replica writable for all clients. Its mirror stops, and writes that it
still sends are refused. Promoting an incomplete replica requires --force. To
make it a replica again, start the mirror with --replace, which discards the
writes made since. A --merge or --replace from before the promotion is canceled.

Keys with a TTL then expire at their deadlines, by the target's clock. Keys of a
lease or a lock are deleted. If the command fails in that step, run it again.

With --to-dir, the mirror's metadata is removed, which leaves only the
replicated keys. Stop the mirror first, or it starts a new copy. A goleveldb
cannot expire keys, so keys with a TTL require --ttl none.`,
		Example: `  skiff mirror promote --to 10.1.0.1:9490 --into berlin/sales/ --yes
  skiff mirror promote --to-dir reports --yes`,
		Args: cobra.NoArgs,
	}

	endpoints := addTargetFlags(e, cmd)
	endpoints.addNodeFlag(cmd)
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	force := cmd.Flags().Bool("force", false, "promote even if the replica is incomplete")
	ttl := cli.Choice{Value: "keep", Words: []string{"keep", "none"}}
	cmd.Flags().Var(&ttl, "ttl", "with --to-dir, none makes the keys with a TTL permanent")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if ttl.Value == "none" && endpoints.dir == "" {
			return cli.Usagef("--ttl none needs --to-dir: the keys of a cluster keep their TTLs")
		}

		return endpoints.withTarget(cmd.Context(), false, func(target mirror.Target) error {
			s, err := endpoints.selectMirror(cmd.Context(), target)
			if err != nil {
				return err
			}

			if !*yes {
				fmt.Fprintf(e.Stderr, "The copy %q (%s, with everything up to %s) will no longer follow its source.\n",
					s.Into, mirrorRowOf(s).State, s.Current.Format(time.DateTime))
				if err := cli.Confirm(cmd.Context(), e); err != nil {
					return err
				}
			}

			if err := notePromotion(endpoints.dir, s); err != nil {
				return err
			}

			o := mirror.PromoteOptions{Incomplete: *force, Permanent: ttl.Value == "none"}
			p, err := promoteWithin(cmd.Context(), endpoints.to.Timeout, target, s.Into, o)
			switch {
			case errors.Is(err, mirror.ErrIncomplete):
				return fmt.Errorf("%w; --force promotes the keys that it has, for example to delete them", err)
			case errors.Is(err, mirror.ErrDeadlines):
				return fmt.Errorf("%w; --ttl none makes them permanent", err)
			case err != nil:
				return err
			}

			printPromotion(e.Stderr, p)
			return nil
		})
	}
	return cmd
}

// promoteWithin promotes a copy. The timeout applies to each step, since the number of steps grows
// with the copy.
func promoteWithin(
	ctx context.Context, timeout time.Duration, target mirror.Target, into []byte, o mirror.PromoteOptions,
) (mirror.Promotion, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	defer watchdog.Stop()

	o.OnProgress = func() { watchdog.Reset(timeout) }
	return mirror.PromoteWith(ctx, target, into, o)
}

// printPromotion says what has become of the keys that expire.
func printPromotion(w io.Writer, p mirror.Promotion) {
	if p.Expiring > 0 {
		fmt.Fprintf(w, "%d keys expire at their deadlines\n", p.Expiring)
	}
	if p.Deleted > 0 {
		fmt.Fprintf(w, "deleted %d keys that had a lease, or whose deadlines have passed\n", p.Deleted)
	}
	if p.Permanent > 0 {
		fmt.Fprintf(w, "%d keys with a TTL or a lease are now permanent\n", p.Permanent)
	}
	if p.Unmarked {
		fmt.Fprintln(w, "keys with a TTL may be permanent here, if they were copied before the upgrade was complete")
	}
}
