package root

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// errQuit means that the user has quit the shell.
var errQuit = errors.New("quit")

// shell runs command lines in a demo. It offers skiff's commands, which run on the current node,
// and commands that control the demo.
type shell struct {
	outer      *cli.Env // environment of the demo itself
	cluster    *DemoCluster
	current    *demoNode    // the node that commands run on
	inner      *cli.Env     // environment of the commands
	out        bytes.Buffer // output of the current line, which "expect" inspects
	ranCommand bool         // a command has run
}

func newShell(e *cli.Env, c *DemoCluster) *shell {
	s := &shell{outer: e, cluster: c, current: c.nodes[0]}
	s.inner = &cli.Env{Stdin: strings.NewReader(""), Stdout: &s.out, Stderr: e.Stderr, Getenv: s.getenv, Open: s.open}
	return s
}

// prompt returns a prompt that shows the current node.
func (s *shell) prompt() string {
	s.failOverIfKilled() // the node may have been stopped in the web UI
	return fmt.Sprintf("skiff %d> ", s.current.number)
}

// getenv returns the current node as SKIFF_NODES, so that commands use it.
func (s *shell) getenv(name string) string {
	if name == "SKIFF_NODES" {
		return s.current.address
	}
	return ""
}

// open is a cli.Opener that returns the handle of a demo node in this process. It dials other
// addresses.
func (s *shell) open(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
	for _, address := range nodes {
		n := s.cluster.nodeAt(address)
		if n == nil {
			return cli.Dial(ctx, nodes, o)
		}
		if !n.isDown() {
			db := n.Node().DB()
			return db, func() { _ = db.Close() }, nil
		}
	}
	return nil, nil, fmt.Errorf("%w: %s is down; use another node, or restart it",
		skiff.ErrUnreachable, strings.Join(nodes, ", "))
}

// run executes a line of the demo. Commands write to the buffer s.out, which run prints afterwards,
// with a final newline.
func (s *shell) run(ctx context.Context, line string) error {
	words, err := cli.SplitWords(line)
	if err != nil {
		return cli.Usagef("%w", err)
	}
	if len(words) > 0 && words[0] == "skiff" {
		words = words[1:] // allow pasting examples from the help
	}
	if len(words) == 0 {
		return nil
	}

	s.ranCommand = true
	s.out.Reset()
	err = s.execute(ctx, words)

	if s.out.Len() > 0 && !bytes.HasSuffix(s.out.Bytes(), []byte("\n")) {
		s.out.WriteByte('\n')
	}
	_, writeErr := s.outer.Stdout.Write(s.out.Bytes())
	return errors.Join(err, writeErr)
}

// execute runs one command, with its output in s.out. For a command that skiff has but the demo
// lacks, it returns an error that says so.
func (s *shell) execute(ctx context.Context, words []string) error {
	words, err := s.withAddresses(ctx, words)
	if err != nil {
		return err
	}

	root := s.newRootCmd()
	_, err = execute(ctx, s.inner, root, words)
	if _, _, demoErr := root.Find(words); demoErr != nil {
		if fullCmd, _, fullErr := newRootCmd(s.inner).Find(words); fullErr == nil {
			return cli.Usagef("'%s' is not in the demo: run it in another shell", fullCmd.CommandPath())
		}
	}
	return err
}

// newRootCmd returns the demo's command tree.
func (s *shell) newRootCmd() *cobra.Command {
	root := newBaseCmd(s.inner)
	root.Use = "skiff"
	root.Long = "The commands of skiff, which run on the current node, and those that control the demo."
	root.CompletionOptions.DisableDefaultCmd = true

	addGroup(root, "Demo:",
		s.newNodesCmd(), s.newUseCmd(), s.newOnCmd(), s.newKillCmd(), s.newRestartCmd(),
		s.newPartitionCmd(), s.newHealCmd(), s.newExpectCmd(), s.newFailsCmd(), newQuitCmd())

	s.acceptNodeNames(root)
	s.addLegends(root)
	suggestCommands(root)
	return root
}
