package root

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func (s *shell) newNodesCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes of the demo",
		Args:  cobra.NoArgs,
		RunE: cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
			return s.printNodes(format)
		}),
	}
}

// nodeRow is a row of the demo's "nodes" command.
type nodeRow struct {
	Number  int         `json:"number"`
	Address string      `json:"address"`
	State   skiff.State `json:"state"`
	Current bool        `json:"current"`
}

func (s *shell) printNodes(format string) error {
	var rows []nodeRow
	for _, n := range s.cluster.nodes {
		rows = append(rows, nodeRow{n.number, n.address, n.Node().State(), n == s.current})
	}
	return cli.PrintRows(s.inner.Stdout, format, rows, "NODE\tADDRESS\tSTATE\tCURRENT", func(r nodeRow) string {
		return fmt.Sprintf("%d\t%s\t%s\t%s", r.Number, r.Address, r.State, yesOrEmpty(r.Current))
	})
}

// newUseCmd returns the demo's "use" command, which changes the node that commands run on.
func (s *shell) newUseCmd() *cobra.Command {
	return &cobra.Command{
		Use:               "use NODE",
		Short:             "Select the node for later commands: 1, 2, 3, leader or follower",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: s.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := s.find(cmd.Context(), args[0])
			if err == nil {
				s.current = n
			}
			return err
		},
	}
}

// find returns a node by name. For "leader" and "follower", it waits up to cli.RequestTimeout for a
// leader.
func (s *shell) find(ctx context.Context, name string) (*demoNode, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	return s.cluster.find(ctx, name)
}

// newOnCmd returns the demo's "on" command, which makes a node current for a single command. It
// then selects the previous node again, or a running one if that has been killed.
func (s *shell) newOnCmd() *cobra.Command {
	return s.newPrefixCmd("on NODE COMMAND...", "Run one command on a node", s.completeNode,
		func(ctx context.Context, node string, command []string) error {
			n, err := s.find(ctx, node)
			if err != nil {
				return err
			}

			defer func(before *demoNode) {
				s.current = before
				s.failOverIfKilled()
			}(s.current)
			s.current = n
			return s.execute(ctx, command)
		})
}

// newExpectCmd returns the demo's "expect" command, with which a script asserts a command's output.
func (s *shell) newExpectCmd() *cobra.Command {
	return s.newPrefixCmd("expect OUTPUT COMMAND...",
		`Fail unless a command prints OUTPUT, with \n and \t for newline and tab`, nil,
		func(ctx context.Context, output string, command []string) error {
			want, err := cli.Unescape([]byte(output))
			if err != nil {
				return cli.Usagef("%w", err)
			}

			before := s.out.Len() // commands append their output to s.out
			if err := s.execute(ctx, command); err != nil {
				return err
			}

			got := bytes.TrimSuffix(s.out.Bytes()[before:], []byte("\n"))
			if !bytes.Equal(got, want) {
				return fmt.Errorf("got %q, expected %q", got, want)
			}
			return nil
		})
}

// newFailsCmd returns the demo's "fails" command, with which a script asserts an exit code.
func (s *shell) newFailsCmd() *cobra.Command {
	return s.newPrefixCmd("fails CODE COMMAND...", "Fail unless a command fails with this exit code", nil,
		func(ctx context.Context, code string, command []string) error {
			want, err := strconv.Atoi(code)
			if err != nil {
				return cli.Usagef("exit code %q is not a number", code)
			}

			err = s.execute(ctx, command)
			if got := cli.OutcomeOf(err); got.Code != want {
				return fmt.Errorf("got exit code %d (%s), expected %d", got.Code, got.Kind, want)
			}
			return nil
		})
}

// newPrefixCmd returns a command that wraps another command, as in "on 2 get k". run receives the
// first argument and the words of the wrapped command. complete completes the first argument, and
// may be nil.
func (s *shell) newPrefixCmd(
	use, short string, complete cobra.CompletionFunc, run func(ctx context.Context, arg string, command []string) error,
) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return run(cmd.Context(), args[0], args[1:])
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return completeWords(s, append(args[1:], word)), cobra.ShellCompDirectiveNoFileComp
			}
			if complete == nil {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return complete(cmd, args, word)
		},
	}
	cmd.Flags().SetInterspersed(false) // later flags belong to the wrapped command
	return cmd
}

func (s *shell) newKillCmd() *cobra.Command {
	return &cobra.Command{
		Use:               "kill NODE",
		Aliases:           []string{"stop"},
		Short:             "Crash a node; if it was the current node, select another",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: s.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := s.find(cmd.Context(), args[0])
			switch {
			case err != nil:
				return err
			case n.isDown():
				return fmt.Errorf("node %d is down already", n.number)
			}

			if err := n.kill(); err != nil {
				return err
			}
			s.failOverIfKilled()
			fmt.Fprintf(s.inner.Stdout, "killed node %d\n", n.number)
			return nil
		},
	}
}

// failOverIfKilled selects a running node, if there is one, when the current node has been killed.
func (s *shell) failOverIfKilled() {
	if !s.current.isDown() {
		return
	}
	for _, n := range s.cluster.nodes {
		if !n.isDown() {
			s.current = n
			return
		}
	}
}

func (s *shell) newRestartCmd() *cobra.Command {
	return &cobra.Command{
		Use:               "restart [NODE]",
		Aliases:           []string{"start"},
		Short:             "Restart a node that is down, or all; one that has left joins again",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: s.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return s.restartAll(cmd.Context())
			}

			n, err := s.find(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return s.restart(cmd.Context(), []*demoNode{n})
		},
	}
}

// restartAll restarts the nodes that are killed or have left, and waits until all are members.
func (s *shell) restartAll(ctx context.Context) error {
	if err := s.restart(ctx, s.cluster.startOrder()); err != nil {
		return err
	}
	return s.cluster.awaitAllMembers(ctx)
}

// restart restarts those of the nodes that are killed or have left, and prints a line for each.
func (s *shell) restart(ctx context.Context, nodes []*demoNode) error {
	for _, n := range nodes {
		// A node that has left runs until it learns that, as after an interrupted restart.
		mustRejoin := s.cluster.connected(n) && s.cluster.hasLeft(n)
		if !n.isDown() && !mustRejoin {
			continue
		}
		if err := s.cluster.start(ctx, n, false /* nonvoter */); err != nil {
			return err
		}
		fmt.Fprintf(s.inner.Stdout, "restarted node %d\n", n.number)
	}
	return nil
}

func (s *shell) newPartitionCmd() *cobra.Command {
	return &cobra.Command{
		Use:               "partition NODE",
		Aliases:           []string{"disconnect"},
		Short:             "Isolate a node; if it was the current node, select another",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: s.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := s.find(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			s.cluster.network.isolate(n.number - 1)
			if i := slices.IndexFunc(s.cluster.nodes, s.cluster.connected); n == s.current && i >= 0 {
				s.current = s.cluster.nodes[i]
			}
			fmt.Fprintf(s.inner.Stdout, "partitioned node %d from the others\n", n.number)
			return nil
		},
	}
}

func (s *shell) newHealCmd() *cobra.Command {
	return &cobra.Command{
		Use:     "heal",
		Aliases: []string{"reconnect"},
		Short:   "Heal all network partitions",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			s.cluster.network.heal()
			fmt.Fprintln(s.inner.Stdout, "healed all partitions")
			return nil
		},
	}
}

func newQuitCmd() *cobra.Command {
	return &cobra.Command{
		Use:     "quit",
		Aliases: []string{"exit"},
		Short:   "Exit the demo",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return errQuit },
	}
}

// completeNode completes a first argument that names a demo node.
func (s *shell) completeNode(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.cluster.names(), cobra.ShellCompDirectiveNoFileComp
}

func yesOrEmpty(b bool) string {
	if b {
		return "yes"
	}
	return ""
}
