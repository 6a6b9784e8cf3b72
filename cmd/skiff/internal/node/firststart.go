package node

import (
	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// firstStartError returns the reason why a new node at addr must not start with this command line,
// or nil. A restart ignores it, since the membership is then in the data directory.
func (f *serveFlags) firstStartError(e *cli.Env, cmd *cobra.Command, addr string) error {
	for _, name := range []string{"moved-from", "placement-prefer"} {
		if flag := cmd.Flag(name); flag.Changed && flag.Value.String() == "" {
			return cli.Usagef("--%s is empty: give it a value, or leave it out", name)
		}
	}

	// The systemd unit passes both --peer and --join, and one of them may be empty.
	if o := f.options; len(o.Peers)+len(o.Join) > 0 || o.AwaitJoin {
		return nil
	}
	const choices = "name all initial members in --peer, or a member in --join; --peer %s runs it alone"
	for _, name := range []string{"peer", "join"} {
		if cmd.Flag(name).Changed {
			return cli.Usagef("--%s is empty, and this node is new: "+choices, name, addr)
		}
	}

	// SKIFF_NODES does not count: it is for clients, and is often exported in the node's shell.
	for _, setting := range []struct {
		name  string
		nodes []string
	}{
		{`"nodes" in the config`, cli.ConfigNodes(cmd)},
		{"SKIFF_PEERS", address.Split(e.Getenv("SKIFF_PEERS"))},
		{"SKIFF_JOIN", address.Split(e.Getenv("SKIFF_JOIN"))},
	} {
		for _, node := range setting.nodes {
			if groupopts.Machine(node) != groupopts.Machine(addr) {
				return cli.Usagef("%s names %s, but serve takes its members only from flags, "+
					"so this new node would be a cluster of its own: "+choices, setting.name, node, addr)
			}
		}
	}
	return nil
}
