package admin

import (
	"context"
	"slices"
)

// BrokenLinks asks each of the members, except this node, to which of the others it cannot connect.
// It omits members that do not respond. It works on any node.
func (l *Leader) BrokenLinks(ctx context.Context, members []string) map[string][]string {
	if len(members) < 2 {
		return nil
	}

	broken := map[string][]string{}
	asked := slices.DeleteFunc(slices.Clone(members), func(m string) bool { return m == l.config.Address })
	for _, c := range l.askConnections(ctx, asked, members) {
		for _, to := range members {
			if to != c.from && !slices.Contains(c.to, to) {
				broken[c.from] = append(broken[c.from], to)
			}
		}
	}
	return broken
}
