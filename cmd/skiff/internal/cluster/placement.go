package cluster

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewPlacementCmd(e *cli.Env) *cobra.Command {
	cmd := cli.AsGroup(&cobra.Command{
		Use:   "placement",
		Short: "Manage the placement policy for voters and the leader",
		Long: `Manage the placement policy. Under a policy, the leader replaces failed voters
with standbys, and spreads the voters over failure domains: zones and regions.
Set those with 'skiff serve --zone' and 'skiff serve --region'.`,
		Example: `  skiff placement set --voters 5 --survive zone
  skiff placement plan`,
	})
	cmd.AddCommand(newPlacementSetCmd(e), newPlacementShowCmd(e), newPlacementPlanCmd(e), newPlacementClearCmd(e))
	return cmd
}

func newPlacementSetCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Set or update the policy",
		Long: `Set or update the policy. Omitted flags keep their current values.

A policy that no set of members could satisfy is refused with exit code 2. If
only the current members cannot satisfy it, it is applied as far as possible,
and 'skiff placement plan' shows what is missing.`,
		Example: `  skiff placement set --voters 5 --survive zone
  skiff placement set --prefer eu,us`,
		Args: cobra.NoArgs,
	}

	survive := cli.Choice{Words: []string{skiff.SurviveNode, skiff.SurviveZone, skiff.SurviveRegion}}
	cmd.Flags().Var(&survive, "survive", "failure domain whose loss the cluster should survive (default node)")
	voters := cmd.Flags().Int("voters", 0,
		"number of voters; other members are standbys (default: the current count, rounded down to an odd number, at least 3)")
	var prefer []string
	cli.AddList(cmd.Flags(), &prefer, "prefer", "", "preferred `regions` for the leader, best first")
	noPrefer := cmd.Flags().Bool("no-prefer", false, "prefer no region")
	cmd.MarkFlagsMutuallyExclusive("prefer", "no-prefer")
	replaceAfter := cmd.Flags().Duration("replace-after", 0,
		"how long a member must be unreachable before it is replaced (default 10s)")
	removeAfter := cmd.Flags().Duration("remove-after", 0,
		"how long a member must be unreachable before it is removed; 0 for never")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			p, err := cluster.Placement(ctx)
			if err != nil {
				return err
			}
			if p.Voters == 0 { // there is no policy yet
				if p.Voters, err = defaultVoterCount(ctx, cluster); err != nil {
					return err
				}
			}

			for flag, change := range map[string]func(){
				"voters":        func() { p.Voters = *voters },
				"survive":       func() { p.Survive = survive.Value },
				"prefer":        func() { p.Prefer = prefer },
				"replace-after": func() { p.ReplaceAfter = *replaceAfter },
				"remove-after":  func() { p.RemoveAfter = *removeAfter },
			} {
				if cmd.Flags().Changed(flag) {
					change()
				}
			}
			if *noPrefer {
				p.Prefer = nil
			}
			return cluster.SetPlacement(ctx, p)
		})
	}
	return cmd
}

// defaultVoterCount returns the current number of voters, rounded down to an odd number, but at
// least 3.
func defaultVoterCount(ctx context.Context, cluster skiff.Cluster) (int, error) {
	peers, err := cluster.Peers(ctx)
	voters := len(slices.DeleteFunc(peers, func(p skiff.MemberStatus) bool { return !p.Voter }))
	if voters%2 == 0 {
		voters--
	}
	return max(voters, 3), err
}

func newPlacementShowCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show",
		Short:   "Print the policy",
		Args:    cobra.NoArgs,
		Long:    `Print the policy.`,
		Example: `  skiff placement show -o json`,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			p, err := cluster.Placement(ctx)
			switch {
			case err != nil:
				return err
			case format != "table":
				return cli.PrintJSON(e.Stdout, p)
			case p.Voters == 0:
				fmt.Fprintln(e.Stderr, "there is no policy")
			default:
				return printPlacement(e.Stdout, p)
			}
			return nil
		})
	})
	return cmd
}

func printPlacement(w io.Writer, p skiff.Placement) error {
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, "voters        %d\nsurvive       %s\nreplace after %v\n", p.Voters, p.Survive, p.ReplaceAfter)
	if len(p.Prefer) > 0 {
		fmt.Fprintf(out, "prefer        %s\n", cli.ForTerminal(w, strings.Join(p.Prefer, ", ")))
	}
	if p.RemoveAfter > 0 {
		fmt.Fprintf(out, "remove after  %v\n", p.RemoveAfter)
	}
	return out.Flush()
}

func newPlacementPlanCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan",
		Short: "Print the leader's next placement changes, and why",
		Long: `Print the changes that the leader will make next, with reasons, and what it is
waiting for. Also print the failures that the cluster should survive but
currently would not.

The output is empty when the policy is satisfied, so a script can wait for that
before it stops the next node. Failed members that the policy no longer needs
are listed on standard error.`,
		Example: `  until plan=$(skiff placement plan) && test -z "$plan"; do sleep 1; done`,
		Args:    cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			plan, err := cluster.PlacementPlan(ctx)
			switch {
			case err != nil:
				return err
			case format != "table":
				return cli.PrintJSON(e.Stdout, plan)
			}

			if err := printPlan(e.Stdout, plan); err != nil {
				return err
			}
			for _, m := range plan.Lost { // unreachable or far behind for --replace-after
				fmt.Fprintf(e.Stderr, "%s is lost\n", m)
			}
			return nil
		})
	})
	return cmd
}

// printPlan prints the leader's next change under the placement policy, what it is waiting for, and
// why the policy is not satisfied ("degraded"). It prints nothing if all is well.
func printPlan(w io.Writer, p skiff.PlacementPlan) error {
	out := bufio.NewWriter(w)
	if p.Change != "" {
		fmt.Fprintf(out, "%s %s: %s\n", p.Change, p.Address, cli.ForTerminal(w, p.Reason))
	}
	for _, what := range p.Waiting {
		fmt.Fprintf(out, "waiting: %s\n", cli.ForTerminal(w, what))
	}
	if p.Degraded != "" {
		fmt.Fprintf(out, "degraded: %s\n", cli.ForTerminal(w, p.Degraded))
	}
	return out.Flush()
}

func newPlacementClearCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "clear",
		Short:   "Remove the policy; voters and nonvoters stay as they are",
		Args:    cobra.NoArgs,
		Example: `  skiff placement clear`,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			if err := cluster.SetPlacement(ctx, skiff.Placement{}); err != nil {
				return err
			}

			peers, err := cluster.Peers(ctx)
			for _, p := range peers {
				if p.Standby {
					fmt.Fprintf(e.Stderr, "%s stays a nonvoter, and is no longer promoted automatically; 'skiff join' promotes it\n",
						p.Address)
				}
			}
			return err
		})
	}
	return cmd
}
