package membership

import (
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// The only member of a cluster need not wait for a heartbeat timeout before it campaigns, since no
// other node can be the leader. But a data directory that was rolled back to a time before other
// members joined looks the same. Such a node must wait, so that the real leader can reach it before
// it accepts writes on its own. A node therefore campaigns immediately only if its directory was in
// use recently.

// recentUseWindow is how recently a data directory must have been in use to be trusted as current.
const recentUseWindow = time.Hour

// campaignAlone starts an election immediately if this node is the only member of its cluster, and
// its data directory was in use recently.
func (m *Bootstrapper) campaignAlone() {
	if !m.usedRecently || !m.isAlone() {
		return
	}
	if err := m.config.Raft.CampaignNow(); err != nil {
		m.config.Node.Warn(err, "cannot campaign immediately; waiting for the election timeout")
	}
}

// isAlone reports whether this node is the only member of its cluster, both in the Raft
// configuration and in the applied state, and is not configured to look for other nodes.
func (m *Bootstrapper) isAlone() bool {
	c := &m.config
	looksForOthers := len(c.initialMembers()) > 1 || c.joins() || c.AwaitJoin || c.Expect > 1
	if looksForOthers || !isOnly(c.Address, addresses(c.Raft.Servers())) {
		return false
	}
	return !slices.ContainsFunc(c.State.Members().List, func(s statemachine.Member) bool {
		return s.Address != c.Address
	})
}

// RecordUse stores the current time as the last use of the data directory, for campaignAlone at the
// next start. It does nothing unless the node is the only member. Call it when the node stops.
func (m *Bootstrapper) RecordUse() {
	if !m.isAlone() {
		return
	}
	if err := m.config.Directory.Update(func(i *datadir.Identity) { i.Used = time.Now().Unix() }); err != nil {
		m.config.Node.Warn(err,
			"cannot record the last use of the data directory; the next start may wait for an election timeout")
	}
}
