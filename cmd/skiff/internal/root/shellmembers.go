package root

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// The commands and the flags that take addresses of members. In the demo they also take the names of
// its nodes, as in "weaken leader" or "put k v --commit 3".
var (
	memberCommands = []string{"join", "leave", "transfer", "wait", "weaken"}
	memberFlags    = []string{"--node", "-n", "--commit"}
)

// acceptNodeNames adapts the memberCommands among root's commands to the demo.
func (s *shell) acceptNodeNames(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if !slices.Contains(memberCommands, cmd.Name()) {
			continue
		}
		run := cmd.RunE
		cmd.ValidArgsFunction = s.completeNode
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return run(cmd, args)
			}
			n, err := s.findMember(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if n == nil {
				return run(cmd, args)
			}
			return s.runAbout(cmd, n, func() error { return run(cmd, []string{n.address}) })
		}
	}
}

// runAbout runs one of the memberCommands for a demo node. It also does what an operator would: it
// starts the node before "join", and selects another after "leave". Then it confirms the change.
func (s *shell) runAbout(cmd *cobra.Command, n *demoNode, run func() error) error {
	ctx := cmd.Context()
	if cmd.Name() == "join" {
		nonvoter, _ := cmd.Flags().GetBool("nonvoter")
		if err := s.cluster.start(ctx, n, nonvoter); err != nil {
			return err
		}
		s.failOverIfKilled()
	}

	if err := run(); err != nil {
		return err
	}

	switch cmd.Name() {
	case "join":
		s.confirmJoin(cmd, n)
	case "weaken":
		s.confirmWeaken(cmd, n)
	case "leave":
		if err := n.kill(); err != nil { // it stops anyway, but only once it learns of its removal
			return err
		}
		s.failOverIfKilled()
		fmt.Fprintf(s.outer.Stderr, "node %d has left; 'join %[1]d' adds it again\n", n.number)
	}
	return nil
}

// findMember returns the demo node with the given name or address, or nil if there is none.
func (s *shell) findMember(ctx context.Context, nameOrAddress string) (*demoNode, error) {
	_, notANumber := strconv.Atoi(nameOrAddress)
	if notANumber == nil || slices.Contains(s.cluster.names(), nameOrAddress) {
		return s.find(ctx, nameOrAddress)
	}
	canonical, _ := address.Canonical(nameOrAddress) // the command reports an invalid address
	return s.cluster.nodeAt(canonical), nil
}

// withAddresses returns a command line in which the values of memberFlags have addresses instead of
// node names.
func (s *shell) withAddresses(ctx context.Context, words []string) (_ []string, err error) {
	words = slices.Clone(words)
	for i := 1; i < len(words) && words[i] != "--" && err == nil; i++ {
		flag, value, hasValue := strings.Cut(words[i], "=")
		if hasValue && slices.Contains(memberFlags, flag) {
			value, err = s.listOfAddresses(ctx, value)
			words[i] = flag + "=" + value
		} else if slices.Contains(memberFlags, words[i-1]) {
			words[i], err = s.listOfAddresses(ctx, words[i])
		}
	}
	return words, err
}

// listOfAddresses replaces the node names in a list such as "all,leader,3".
func (s *shell) listOfAddresses(ctx context.Context, list string) (string, error) {
	items := strings.Split(list, ",")
	for i, item := range items {
		if !slices.Contains(s.cluster.names(), item) {
			continue
		}
		n, err := s.find(ctx, item)
		if err != nil {
			return "", err
		}
		items[i] = n.address
	}
	return strings.Join(items, ","), nil
}
