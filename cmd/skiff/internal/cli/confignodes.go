package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// configNodesAnnotation holds the nodes of the config file, on the flag --config.
const configNodesAnnotation = "skiff-config-nodes"

// ConfigNodes returns the nodes in the config file that [ApplySettings] has read.
func ConfigNodes(cmd *cobra.Command) []string {
	return cmd.Flag("config").Annotations[configNodesAnnotation]
}

// checkSameNodes returns a usage error if SKIFF_NODES would send a command to a node that the
// --config on its command line does not name. That node may belong to another cluster.
func checkSameNodes(cmd *cobra.Command, variable string) error {
	config, inFile := cmd.Flag("config"), ConfigNodes(cmd)
	if !config.Changed || len(inFile) == 0 || !takesNodesFromSettings(cmd) {
		return nil
	}

	for _, node := range address.Split(variable) {
		if !slices.ContainsFunc(inFile, func(other string) bool { return isSameNode(node, other) }) {
			return Usagef("SKIFF_NODES names %s, which is not in the nodes of --config %s: "+
				"unset the variable, or choose with --node", node, config.Value)
		}
	}
	return nil
}

// takesNodesFromSettings reports whether cmd needs nodes, and its command line names none.
func takesNodesFromSettings(cmd *cobra.Command) bool {
	flags := cmd.Flags()
	_, toIsNodes := valueOf(cmd, "to").(*list) // as for mirrors; in other commands it is a key or a version
	namesTarget := toIsNodes && flags.Changed("to") || flags.Changed("to-dir")
	return cmd.Flag("node") != nil && !flags.Changed("node") && !namesTarget
}

// valueOf returns the value of a flag, or nil if cmd has no such flag.
func valueOf(cmd *cobra.Command, name string) any {
	if f := cmd.Flag(name); f != nil {
		return f.Value
	}
	return nil
}

// isSameNode reports whether a and b are spellings of one address, or the same discovery source.
func isSameNode(a, b string) bool {
	canonicalA, err := address.Canonical(a)
	canonicalB, _ := address.Canonical(b)
	return a == b || err == nil && canonicalA == canonicalB
}
