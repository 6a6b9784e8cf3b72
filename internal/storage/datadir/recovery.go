package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// ErrRecovering means that a recovery of the directory was interrupted: its content belongs to
// neither the old nor the new cluster. Only [OpenExisting] opens such a directory, to complete the
// recovery. It matches [errs.ErrRecovering].
var ErrRecovering error = &kindError{"a recovery was interrupted here; run it again", errs.ErrRecovering}

// Recovery is the plan of a disaster recovery, which turns the directory's node into the only
// member of a new cluster. It contains everything needed to complete an interrupted recovery with
// the same result and the same report.
type Recovery struct {
	ClusterID string `json:"cluster_id"` // of the new cluster, hexadecimal
	// Index and Term are the log position at which the new cluster starts. The index is at least
	// the time in microseconds since 1970. No member of the old cluster can have reached that
	// index, so no version is ever reused.
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`

	// The remaining fields describe the old cluster.
	OldClusterID string   `json:"old_cluster_id"` // empty if it was not known
	Members      []string `json:"members"`
	LastIndex    uint64   `json:"last_index,omitempty"` // of the last entry; 0 in plans from commit d00be48, where it is Index-1
	LastTerm     uint64   `json:"last_term"`            // of the last entry
	Applied      uint64   `json:"applied"`              // index of the last entry in the state store
	Unapplied    uint64   `json:"unapplied"`            // number of entries that were not applied yet
}

// Last returns the index of the last entry of the old cluster. Plans that an early version wrote
// have no LastIndex; their new cluster starts right after that entry.
func (r *Recovery) Last() uint64 { return cmp.Or(r.LastIndex, r.Index-1) }

// OpenExisting locks any node's data directory, even if a recovery or a relocation was interrupted.
// It returns the same errors as [ReadIdentity], or an [*InUseError].
func OpenExisting(path string) (*Dir, error) { return openExisting(path, "being recovered") }

// Reopen is like [Open], but creates nothing. It returns [ErrNone] if there is no data directory.
func Reopen(path, address, logStore string) (*Dir, error) {
	d, err := openExisting(path, address)
	if err != nil {
		return nil, err
	}
	if err := d.identity.Check(d.path, address, logStore); err != nil {
		_ = d.lock.Close() // err is the more useful error
		return nil, err
	}
	return d, nil
}

// openExisting implements OpenExisting. holder describes this process in the lock file.
func openExisting(path, holder string) (*Dir, error) {
	path, err := Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if _, err := ReadIdentity(path); err != nil {
		return nil, err // before LOCK is created
	}
	lock, err := lockDir(path, holder)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, lock: lock}
	if d.identity, err = ReadIdentity(path); err != nil {
		_ = lock.Close() // err is the more useful error
		return nil, err
	}
	return d, nil
}

// SetUntried marks the directory of a stopped node as restored or recovered, and not used since.
// Before it serves, the node then checks whether another cluster still has a member at its address.
// See [Identity.Untried].
func SetUntried(path string) error {
	d, err := OpenExisting(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Update(func(id *Identity) { id.Untried = true }), d.Close())
}

// BeginRecovery records the plan of a recovery. Once that is durable, [Open] refuses the directory
// until [Identity.EndRecovery].
func (id *Identity) BeginRecovery(r Recovery) { id.Recovery = &r }

// EndRecovery makes the identity belong to the new cluster, as its initial member. It clears all
// membership state of the old cluster, such as the entry that admitted the node.
func (id *Identity) EndRecovery() {
	if id.Recovery == nil {
		return
	}
	id.ClusterID = id.Recovery.ClusterID
	id.RecoveredFrom = strings.TrimSpace(id.RecoveredFrom + " " + id.Recovery.OldClusterID)
	id.Recovery = nil
	id.AdmittedTerm, id.AdmittedIndex = 0, 0 // no log entry admits an initial member
	id.MovedFrom = ""                        // the new cluster knows the node only by its current address
	id.MovedReplica = false
	id.Gone = ""          // the node is a member, even if it had left the old cluster or was removed
	id.RolledBack = false // the node's data defines the new cluster, so it is not outdated
	id.Diverged = 0       // nor does it contradict the cluster's history
	id.YieldsTo = ""      // forget the rival nodes for whose sake it refused writes
	id.SupersededBy = ""  // those were successors of the old cluster
	id.Untried = true     // it has served no request yet, and the old cluster may still be running
}

// AllAncestors returns the ids of all known clusters from which this one was recovered or restored.
func (id Identity) AllAncestors() []string {
	return strings.Fields(id.RecoveredFrom + " " + id.Ancestors)
}

// AddAncestors records clusters from which this one descends, unless they are known already.
func (id *Identity) AddAncestors(clusters ...string) {
	for _, cluster := range clusters {
		if !slices.Contains(id.AllAncestors(), cluster) {
			id.Ancestors = strings.TrimSpace(id.Ancestors + " " + cluster)
		}
	}
}

// Recoveries returns the ids of the clusters from which only recoveries lead to this one, oldest
// first. Unlike a restored backup, a recovery continues its cluster.
func (id Identity) Recoveries() []string {
	return strings.Fields(id.ClusterRecoveredFrom + " " + id.RecoveredFrom)
}

// AddRecoveries records the Recoveries of another member, unless they are known already.
func (id *Identity) AddRecoveries(clusters ...string) {
	for _, cluster := range clusters {
		if !slices.Contains(id.Recoveries(), cluster) {
			id.ClusterRecoveredFrom = strings.TrimSpace(id.ClusterRecoveredFrom + " " + cluster)
		}
	}
}
