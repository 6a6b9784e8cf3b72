package root

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// The demo adds notes to some of skiff's commands, because its user knows the nodes by their
// numbers. The notes go to standard error, and are omitted with JSON output.

// memberTables are the commands that print a table of members by address.
var memberTables = []string{"checksum", "peers"}

// addLegends makes the memberTables among root's commands first say which node has which address.
func (s *shell) addLegends(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if !slices.Contains(memberTables, cmd.Name()) {
			continue
		}

		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			for _, n := range s.cluster.nodes {
				s.notef(cmd, "node %d is %s", n.number, n.address)
			}
			return run(cmd, args)
		}
	}
}

// confirmWeaken reports the effect of a successful "weaken".
func (s *shell) confirmWeaken(cmd *cobra.Command, n *demoNode) {
	d, _ := cmd.Flags().GetDuration("for")
	if d == 0 {
		s.notef(cmd, "node %d may become the leader again", n.number)
		return
	}
	s.notef(cmd, "node %d is weakened: it does not lead for %v, or until another leader is elected", n.number, d)
}

// confirmJoin reports the effect of a successful "join".
func (s *shell) confirmJoin(cmd *cobra.Command, n *demoNode) {
	s.notef(cmd, "node %d has joined, and is a %s", n.number, n.suffrage(cmd.Context()))
}

// suffrage returns "voter" or "nonvoter", or "member" if the node cannot tell in time.
func (n *demoNode) suffrage(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()

	node := n.Node()
	if node.ReadConsensus(ctx) != nil { // the node may not have received its promotion yet
		return "member"
	}

	isVoter := slices.ContainsFunc(node.Stats().Peers, func(m skiff.Member) bool {
		return m.Address == n.address && m.Voter
	})
	if isVoter {
		return "voter"
	}
	return "nonvoter"
}

func (s *shell) notef(cmd *cobra.Command, format string, args ...any) {
	if !cli.WantsJSON(cmd) {
		fmt.Fprintf(s.outer.Stderr, format+"\n", args...)
	}
}
