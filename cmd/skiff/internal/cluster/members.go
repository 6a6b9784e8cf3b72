package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// membershipTimeout is long enough for a new member to receive the data.
const membershipTimeout = 5 * time.Minute

func NewJoinCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join ADDRESS",
		Short: "Add a running node to the cluster",
		Long: `Add the node at ADDRESS to the cluster. It must run 'skiff serve' with
--await-join or --join, and an empty data directory. The command waits a few
seconds for it to start.

The node joins as a nonvoter (learner) and receives the data. When it has caught
up, it is promoted to voter and the command exits. If --timeout expires first,
it stays a nonvoter: run the command again to continue, or 'skiff leave' to undo
it.

--nonvoter adds a read replica. To promote one, join it again without
--nonvoter; this command cannot demote a voter. If a placement policy already
has enough voters, the node becomes a standby.`,
		Example: `  skiff serve 10.0.0.4:9490 --dir data --secret-file cluster.secret --await-join
  skiff join 10.0.0.4:9490`,
		Args: cobra.ExactArgs(1),
	}

	nonvoter := cmd.Flags().Bool("nonvoter", false, "add a read replica, which does not vote")
	c := cli.NewClient(e, cmd, membershipTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var options []skiff.JoinOption
		if *nonvoter {
			options = append(options, skiff.AsNonvoter)
		}

		return requestAbout(cmd.Context(), c, args[0], func(ctx context.Context, cluster skiff.Cluster) error {
			if *nonvoter {
				if err := refuseVoter(ctx, cluster, args[0]); err != nil {
					return err
				}
			}
			return retryUntilStarted(ctx, func() error { return cluster.Join(ctx, args[0], options...) })
		})
	}
	return cmd
}

// refuseVoter returns a usage error if node is a voter, for which "join --nonvoter" would do nothing.
func refuseVoter(ctx context.Context, cluster skiff.Cluster, node string) error {
	canonical, _ := address.Canonical(node) // Join reports an invalid address
	peers, err := cluster.Peers(ctx)
	if slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Address == canonical && p.Voter }) {
		return cli.Usagef("%s stays a voter, since 'skiff join' cannot demote one; run 'skiff leave', "+
			"restart it with --await-join and join it again, or run 'skiff weaken' to keep it from leading", node)
	}
	return err
}

// startTimeout is how long "join" retries an unreachable node, which may still be starting.
const startTimeout = 5 * time.Second

// retryUntilStarted calls join, and retries for up to startTimeout while the node is unreachable.
func retryUntilStarted(ctx context.Context, join func() error) error {
	for begin := time.Now(); ; {
		err := join()
		if !errors.Is(err, skiff.ErrUnreachable) || time.Since(begin) >= startTimeout {
			return err
		}
		if !syncutil.Sleep(ctx, startTimeout/20) {
			return err
		}
	}
}

func NewLeaveCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leave ADDRESS",
		Short: "Remove a member from the cluster",
		Long: `Remove the member at ADDRESS from the cluster. The member may be down; if it is
running, it shuts down.

If the remaining live members would have no quorum, the command is refused with
exit code 5. --force removes the member anyway, after confirmation; the cluster
then has no leader until other members return.

Removing a member needs a leader. After a permanent loss of quorum, see
'skiff recover'.`,
		Example: `  skiff leave 10.0.0.4:9490`,
		Args:    cobra.ExactArgs(1),
	}

	force := cmd.Flags().Bool("force", false, "remove the member even if the cluster loses its quorum")
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var options []skiff.LeaveOption
		if *force {
			options = append(options, skiff.ForceLeave)
		}
		if *force && !*yes {
			fmt.Fprintf(e.Stderr, `This removes %s even if the remaining live members are not a quorum. The
cluster then has no leader and accepts no writes until other members return.
`, args[0])
			if err := cli.Confirm(cmd.Context(), e); err != nil {
				return err
			}
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			before := countVoters(ctx, db)
			err := db.Cluster().Leave(ctx, args[0], options...)
			if err == nil {
				warnIfLessTolerant(ctx, e, db, before)
			}
			if errors.Is(err, skiff.ErrNoLeader) && !cli.NoSuccessor(err) {
				err = fmt.Errorf("%w; start members that are down until there is a leader, "+
					"or see 'skiff recover' if a majority is lost permanently", err)
			}
			return err
		})
	}
	return cmd
}

func NewTransferCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transfer [ADDRESS]",
		Short: "Transfer leadership to another node",
		Long: `Transfer leadership to the voter at ADDRESS, and wait until it is the leader.
Without ADDRESS, the best-suited other voter is chosen.`,
		Example: `  skiff transfer
  skiff transfer 10.0.0.2:9490`,
		Args: cobra.MaximumNArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		address := ""
		if len(args) > 0 {
			address = args[0]
		}
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			return cluster.TransferLeadership(ctx, address)
		})
	}
	return cmd
}

func NewWeakenCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "weaken ADDRESS",
		Short: "Temporarily keep a node from becoming the leader",
		Long: `Keep the node at ADDRESS from becoming the leader, until --for expires or
another leader is elected. The node still votes and serves requests. If it is
the leader, it transfers leadership first. It becomes eligible again if the
cluster has no leader for four election timeouts (2s by default).`,
		Example: `  skiff weaken 10.0.0.2:9490 --for 10m`,
		Args:    cobra.ExactArgs(1),
	}

	d := cmd.Flags().Duration("for", time.Minute, "how long; 0 cancels it")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return requestAbout(cmd.Context(), c, args[0], func(ctx context.Context, cluster skiff.Cluster) error {
			return cluster.Weaken(ctx, args[0], *d)
		})
	}
	return cmd
}

func NewWaitCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "wait ADDRESS",
		Short: "Wait until a node has caught up",
		Long: `Wait until the node at ADDRESS has applied every write that was acknowledged
before this command. Stale reads on that node then see those writes.`,
		Example: `  skiff wait 10.0.0.2:9490 && skiff get k --node 10.0.0.2:9490 --consistency stale`,
		Args:    cobra.ExactArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return requestAbout(cmd.Context(), c, args[0], func(ctx context.Context, cluster skiff.Cluster) error {
			return cluster.WaitFor(ctx, args[0])
		})
	}
	return cmd
}
