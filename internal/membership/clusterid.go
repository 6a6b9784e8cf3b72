package membership

import (
	"encoding/hex"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// ClusterID is the ID of a node's cluster. The zero value means that it is unknown. It is safe for
// concurrent use.
type ClusterID struct{ atomic.Pointer[wire.ClusterID] }

// Known returns the ID, or zero if it is unknown.
func (c *ClusterID) Known() wire.ClusterID {
	if id := c.Load(); id != nil {
		return *id
	}
	return wire.ClusterID{}
}

// SetClusterID stores the cluster's ID durably. It returns an error if the node belongs to another
// cluster.
func (m *Member) SetClusterID(id []byte) error {
	var c wire.ClusterID
	if len(id) != len(c) {
		return fmt.Errorf("%w: cluster id of %d bytes", errs.ErrCorrupt, len(id))
	}
	copy(c[:], id)

	if err := m.config.Directory.SetClusterID(c.String()); err != nil {
		return err
	}
	m.config.Cluster.Store(&c)
	syncutil.Signal(m.clusterIDSet)
	return nil
}

// loadClusterID reads the ID from the state store. It falls back to the data directory, because a
// power loss can revert the state store to a point before the ID was applied.
func (m *Member) loadClusterID() error {
	id, err := m.config.State.Store().ClusterID()
	if err == nil && id == nil {
		id, err = hex.DecodeString(m.config.Directory.Identity().ClusterID)
	}
	if err != nil || len(id) == 0 {
		return err
	}
	return m.SetClusterID(id)
}

// LoggedClusterID returns the cluster ID in the Raft log, which may not be committed yet, or zero.
// The node sends this ID on Raft connections until it has a committed ID. Peers that know the ID
// reject Raft connections without one, and the node may need their votes to commit the ID.
func (m *Member) LoggedClusterID() (id wire.ClusterID) {
	first, err := m.config.Log.FirstIndex()
	if err != nil {
		return id
	}

	const maxScanned = 16 // the ID directly follows the configuration and a new leader's first entry
	for i := first; i < first+maxScanned; i++ {
		var entry raft.Log
		if m.config.Log.GetLog(i, &entry) != nil {
			return id
		}

		// KindInit is the command that sets the cluster ID.
		if c, err := command.Decode(entry.Data); entry.Type == raft.LogCommand && err == nil &&
			c.Kind == command.KindInit {
			return wire.ClusterID(c.ClusterID)
		}
	}
	return id
}
