package membership

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// beginMove prepares a node whose data directory was last used at another address. It records
// whether the member was a voter, which the join request for the new address needs; see
// requestJoin.
//
// The only voter of a cluster has no leader to ask. It appends the new configuration to its own
// log, as a leader would. That is safe because every entry in the only voter's log is committed.
func (m *Member) beginMove() error {
	from := m.movedFrom()
	if from == "" {
		return nil
	}

	if old, known := m.config.State.Members().Find(from); known {
		err := m.config.Directory.Update(func(i *datadir.Identity) { i.MovedReplica = !old.Voter }) // replica: nonvoter
		if err != nil {
			return err
		}
	}

	c, err := m.latestConfiguration()
	if err != nil || !moveOnlyVoter(c, from, m.config.Address) {
		return err
	}

	term, err := m.config.Log.Term()
	if err != nil {
		return err
	}
	last, err := m.lastIndex()
	if err != nil {
		return err
	}

	entry := &raft.Log{Index: last + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
	if err := m.config.Log.StoreLog(entry); err != nil {
		return fmt.Errorf("record the new address: %w", err)
	}
	m.config.Logger.Info("the only voter has moved", "from", from)
	return nil
}

// moveOnlyVoter changes the address from to the address to in c, provided that from is the only
// voter. It reports whether it did. Otherwise the leader must change the configuration.
func moveOnlyVoter(c raft.Configuration, from, to string) bool {
	if v := voters(c.Servers); len(v) != 1 || v[0] != from {
		return false
	}
	for i, s := range c.Servers {
		if string(s.ID) == from {
			c.Servers[i].ID = raft.ServerID(to)
			c.Servers[i].Address = raft.ServerAddress(to)
		}
	}
	return true
}

// finishMove clears the stored move once it is complete: the cluster lists this node only at its
// new address, and as a voter if it was a voter before.
func (m *Member) finishMove() {
	id := m.config.Directory.Identity()
	if id.MovedFrom == "" {
		return
	}

	members := m.config.State.Members()
	self, member := members.Find(m.config.Address)
	_, oldAddressListed := members.Find(id.MovedFrom)
	wasVoter := !id.MovedReplica
	if !member || oldAddressListed || wasVoter && !self.Voter {
		return
	}

	if err := m.recordMoved(); err != nil {
		m.config.Node.Warn(err, "cannot record that the node's address change is complete")
	}
}

// recordMoved clears the stored move, and makes the last applied entry the node's admission.
// Earlier entries say nothing about this node: its address was not a member's then, or was another
// process's. The node may replay such entries after a power loss, and a lagging follower compares
// them with the admission of its leader.
func (m *Member) recordMoved() error {
	at, err := m.config.State.Store().Applied()
	if err != nil {
		return err
	}

	m.admission.advance(at) // first, since only the stored move protects the node until then
	return m.config.Directory.Update(func(i *datadir.Identity) {
		if !i.RolledBack && at.Index > i.AdmittedIndex { // otherwise a readmission has the position
			i.AdmittedTerm, i.AdmittedIndex = at.Term, at.Index
		}
		i.MovedFrom = ""
		i.MovedReplica = false
	})
}

// forgetMove deletes the record of an address change from the data directory.
func (m *Member) forgetMove() error {
	return m.config.Directory.Update(func(i *datadir.Identity) {
		i.MovedFrom = ""
		i.MovedReplica = false
	})
}

// latestConfiguration returns the last Raft configuration in the log, falling back to the state
// store. Call it only before raft starts.
func (m *Member) latestConfiguration() (raft.Configuration, error) {
	first, err := m.config.Log.FirstIndex()
	if err != nil {
		return raft.Configuration{}, err
	}
	last, err := m.config.Log.LastIndex()
	if err != nil {
		return raft.Configuration{}, err
	}

	state := m.config.State.Store()
	marker, err := state.Marker() // the latest snapshot's metadata, with its configuration
	if err != nil {
		return raft.Configuration{}, err
	}

	// The snapshot covers the earlier entries, of which a former leader can have millions.
	for i := last; i >= first && i > marker.Index; i-- {
		var entry raft.Log
		switch err := m.config.Log.GetLog(i, &entry); {
		case errors.Is(err, raft.ErrLogNotFound):
			continue
		case err != nil:
			return raft.Configuration{}, err
		case entry.Type == raft.LogConfiguration:
			return consensus.DecodeConfiguration(entry.Data)
		}
	}

	c, err := state.Configuration()
	if err != nil {
		return raft.Configuration{}, err
	}
	if marker.Configuration.Index > c.Index {
		c = marker.Configuration
	}
	if c.Index == 0 {
		return raft.Configuration{}, nil
	}
	return consensus.DecodeConfiguration(c.Data)
}

// lastIndex returns the last index on this node's disk: the end of the log or the snapshot index,
// whichever is higher.
func (m *Member) lastIndex() (uint64, error) {
	last, err := m.config.Log.LastIndex()
	if err != nil {
		return 0, err
	}
	marker, err := m.config.State.Store().Marker()
	return max(last, marker.Index), err
}
