package datadir

import "github.com/skiffdb/skiff/internal/base/errs"

// ErrRelocating means that a relocation of the directory was interrupted: some of its content may
// already use the members' new addresses. Only [OpenExisting] opens such a directory, to complete
// the relocation. It matches [errs.ErrRecovering].
var ErrRelocating error = &kindError{"a relocation was interrupted here; run it again, with the same addresses", errs.ErrRecovering}

// Relocation is the plan of a relocation, which changes the addresses of the cluster's members.
type Relocation struct {
	Moves     string   `json:"moves"`      // as old=new, separated by spaces
	ClusterID string   `json:"cluster_id"` // of the cluster at the new addresses, hexadecimal
	Address   string   `json:"address"`    // this node's address after the relocation
	Members   []string `json:"members"`    // all members' addresses after the relocation
	// Written means that the state store and the log have been rewritten with the new addresses,
	// and that the old raft directory may have been removed.
	Written bool `json:"written,omitempty"`
}

// BeginRelocation records the plan of a relocation. Once that is durable, [Open] refuses the
// directory until [Identity.EndRelocation].
func (id *Identity) BeginRelocation(r Relocation) { id.Relocation = &r }

// EndRelocation sets the new address and cluster id, and lets the node start.
func (id *Identity) EndRelocation() {
	if id.Relocation == nil {
		return
	}
	id.Address = id.Relocation.Address
	id.ClusterID = id.Relocation.ClusterID
	id.MovedFrom = "" // the cluster knows the node only by its new address
	id.MovedReplica = false

	// An ancestor may list the new address, and would yield to this node if it served there.
	if len(id.Relocation.Members) == 1 && len(id.AllAncestors()) > 0 {
		id.Untried = true
	}
	id.Relocation = nil
}
