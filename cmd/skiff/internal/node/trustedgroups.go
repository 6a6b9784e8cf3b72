package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// trustedGroups is the value of --trusted-group: the groups whose stored links and mirrors may run.
//
// A group's admin chooses the addresses and files of such a job. The node uses them with its own
// secret or certificate, which gives full access to all other groups.
type trustedGroups []string

// trustedGroupsSetting names all places that can set the flag, since the user may not have typed it.
const trustedGroupsSetting = `--trusted-group (SKIFF_TRUSTED_GROUPS, "trusted_groups" in the config)`

// check returns a usage error unless the command serves each trusted group. It serves the groups of
// --group, or else the one in addr.
func (t trustedGroups) check(addr string, groups []string) error {
	canonical, err := address.Canonical(addr)
	if err != nil {
		return nil //nolint:nilerr // checkOptions reports that, and no node starts
	}
	if _, group := address.SplitGroup(canonical); group != "" {
		groups = []string{group}
	}

	if len(t) > 0 && len(groups) == 0 {
		return cli.Usagef("%s needs --group: a node without a group always runs its links and mirrors",
			trustedGroupsSetting)
	}

	for _, name := range t {
		if !slices.Contains(groups, name) {
			return cli.Usagef("%s names %q, which this command does not serve: choose among %s",
				trustedGroupsSetting, name, strings.Join(groups, ", "))
		}
	}
	return nil
}

// refusal returns why the node at a canonical address must not run stored jobs, or nil if it may.
//
// The address decides, not --group. A process that serves only ADDRESS/GROUP has the same
// credentials as the group's other members, and the group's admin can make it the leader.
func (t trustedGroups) refusal(addr string) error {
	_, group := address.SplitGroup(addr)
	if group == "" || slices.Contains(t, group) {
		return nil
	}
	return fmt.Errorf("the leader %s runs no links or mirrors in this group: that needs "+
		`"skiff serve --trusted-group %s", which lets the group's admins reach whatever the node can`,
		address.Short(addr), group)
}
