package datadir

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"time"
)

// format is the version of the directory's layout, including the formats of the state store and the
// Raft log. The only earlier format that this package reads is olderFormat, which commit 12eff52
// wrote. Its identity file has the same structure, see [Identity.Outdated].
const (
	format      = 3
	olderFormat = 2
	// upgradingFormat marks a directory whose upgrade is in progress. No other Skiff version opens
	// such a directory.
	upgradingFormat = -format
)

func isKnownFormat(f int) bool { return f == format || f == olderFormat || f == upgradingFormat }

// incarnationSize is the length in bytes of a data directory's random id, Identity.Incarnation.
const incarnationSize = 16

// Identity records which node and cluster a directory belongs to.
type Identity struct {
	Format      int    `json:"format"`
	Address     string `json:"address"`    // the node's canonical multiaddr
	ClusterID   string `json:"cluster_id"` // hexadecimal, empty until known
	LogStore    string `json:"log_store"`
	Incarnation string `json:"incarnation"` // random; regenerated if the directory is wiped

	// Start counts the node's starts with this directory. StartNonce is random. It distinguishes
	// the latest start from a start with the same number on a copy of the directory.
	Start      uint64 `json:"start,omitempty"`
	StartNonce string `json:"start_nonce,omitempty"`
	// Used is when the node last started, or stopped as the only member of its cluster, in seconds
	// since 1970.
	Used int64 `json:"used,omitempty"`
	// RolledBack means that the directory was restored from an earlier copy, and that the node has
	// not been readmitted yet.
	RolledBack bool `json:"rolled_back,omitempty"`

	// Diverged is nonzero if the node has applied an entry that is not in its cluster's history.
	// The difference is at or before this log index. A diverged node takes no part in the cluster.
	Diverged uint64 `json:"diverged,omitempty"`

	// Stickiness is the longest period for which the node may have promised its leader not to vote
	// for another candidate (leader stickiness). A restarted node must still honor that promise.
	Stickiness time.Duration `json:"stickiness,omitempty"`

	// AdmittedTerm and AdmittedIndex identify the log entry that admitted the node. They are zero
	// if the node is an initial member. A completed move counts as an admission.
	AdmittedTerm  uint64 `json:"admitted_term,omitempty"`
	AdmittedIndex uint64 `json:"admitted_index,omitempty"`
	// FormerAdmission is the log index of the admission that the state already had then. A node that
	// has left and joins again has one, with the same incarnation.
	FormerAdmission uint64 `json:"former_admission,omitempty"`

	// Founders lists the initial members of the cluster that the node has agreed to bootstrap,
	// including the node itself, separated by newlines. The node never bootstraps a different
	// cluster, see package membership. It is empty if there was no such agreement.
	Founders string `json:"founders,omitempty"`

	// MovedFrom is the node's old address, for as long as the cluster still knows the node by it.
	MovedFrom string `json:"moved_from,omitempty"`
	// MovedReplica means that the member was a nonvoter when it moved.
	MovedReplica bool `json:"moved_replica,omitempty"`
	// Gone is the reason why the node is no longer a member, or empty while it is a member.
	Gone string `json:"gone,omitempty"`

	// RecoveredFrom lists the ids of the clusters from whose data this cluster was recovered,
	// separated by spaces. Ids that were unknown are omitted.
	RecoveredFrom string `json:"recovered_from,omitempty"`
	// Ancestors lists further clusters from which this one descends, in the same form: the source of
	// a restored backup, and those that the members reported when this node was admitted.
	Ancestors string `json:"ancestors,omitempty"`
	// ClusterRecoveredFrom is RecoveredFrom as the members reported it when this node was admitted.
	ClusterRecoveredFrom string `json:"cluster_recovered_from,omitempty"`

	// SupersededBy lists the addresses of members that have served a cluster that descends from this
	// one, separated by spaces. The node then takes no part in Raft, see package membership.
	SupersededBy string `json:"superseded_by,omitempty"`

	// YieldsTo lists the addresses of nodes that have accepted writes as a separate cluster,
	// separated by spaces. To prevent split brain, this node refuses writes while they may still
	// accept writes, see package membership.
	YieldsTo string `json:"yields_to,omitempty"`

	// Untried means that a recovery or a restore created the directory, and that its node has not
	// served requests at this address. Another cluster may still have a member there, see package
	// membership.
	Untried bool `json:"untried,omitempty"`

	// DamagedState is the name of a state store in which the node has found corruption, and Damage
	// describes the corruption. Both are ignored once a different store is current. Repairs lists
	// the times of recent repairs, in seconds since 1970, separated by spaces. See package repair.
	DamagedState string `json:"damaged_state,omitempty"`
	Damage       string `json:"damage,omitempty"`
	Repairs      string `json:"repairs,omitempty"`

	// The scrubber's position. ScrubTable is the number of the table that was verified last, and
	// ScrubEnd the number of the last table in this pass. ScrubDue is when the next table is due,
	// in seconds since 1970.
	ScrubTable int64 `json:"scrub_table,omitempty"`
	ScrubEnd   int64 `json:"scrub_end,omitempty"`
	ScrubDue   int64 `json:"scrub_due,omitempty"`

	// Recovery is the plan of the recovery in progress, or nil.
	Recovery *Recovery `json:"recovery,omitempty"`
	// Relocation is the plan of the relocation in progress, or nil.
	Relocation *Relocation `json:"relocation,omitempty"`
}

// The values of Identity.Gone, which says why a node is no longer a member.
const (
	Left    = "left"    // the node has left
	Removed = "removed" // another node has removed it
	// Leaving means that the node has asked to leave, and has not received the result. It may still
	// be a member.
	Leaving = "leaving"
)

// envelope is the content of skiff.json. The checksum covers the identity's bytes without
// whitespace, so it can be verified before they are decoded, for any format.
type envelope struct {
	Identity json.RawMessage `json:"identity"`
	CRC32C   string          `json:"crc32c"`
}

// DefaultLogStore is the log store of a new directory if none is requested.
const DefaultLogStore = "wal"

// NewIdentity returns the identity of a new directory of the node at address; logStore may be "".
func NewIdentity(address, logStore string) Identity {
	var incarnation [incarnationSize]byte
	rand.Read(incarnation[:]) // never fails
	return Identity{
		Format:      format,
		Address:     address,
		LogStore:    cmp.Or(logStore, DefaultLogStore),
		Incarnation: hex.EncodeToString(incarnation[:]),
	}
}

// Check returns an error if the node at address must not use dir, whose identity is id. An empty
// logStore matches any log store. The error is a [*MismatchError], [ErrRecovering] or
// [ErrRelocating].
func (id Identity) Check(dir, address, logStore string) error {
	for _, f := range []struct{ field, have, want string }{
		{"address", id.Address, address},
		{"log store", id.LogStore, logStore},
	} {
		if f.want != "" && f.have != f.want {
			return &MismatchError{Dir: dir, Field: f.field, Have: f.have, Want: f.want}
		}
	}

	if id.Recovery != nil {
		return fmt.Errorf("data directory %s: %w", dir, ErrRecovering)
	}
	if id.Relocation != nil {
		return fmt.Errorf("data directory %s: %w", dir, ErrRelocating)
	}
	return nil
}

// Outdated reports whether the state store and the log are not yet in the current format. Only
// offline.Upgrade may modify them then.
func (id Identity) Outdated() bool { return id.Format != format }

// BeginUpgrade records that the state store and the log may contain a mix of the older and the
// current format.
func (id *Identity) BeginUpgrade() { id.Format = upgradingFormat }

// EndUpgrade records that the state store and the log are in the current format.
func (id *Identity) EndUpgrade() { id.Format = format }

// Move changes the node's address, and records in MovedFrom the address by which the cluster still
// knows the node. It returns a [*MismatchError] for dir if the identity has neither of the two
// addresses.
func (id *Identity) Move(dir, from, to string) error {
	switch id.Address {
	case to:
		return nil
	case from:
		if id.MovedFrom == "" || id.MovedFrom == to { // otherwise keep the address from an earlier move
			// If the node moves back, the cluster may know it by either address, or by both.
			id.MovedFrom = from
		}
		id.Address = to
		return nil
	}
	return &MismatchError{Dir: dir, Field: "address", Have: id.Address, Want: from}
}

// SetClusterID records the cluster that dir belongs to. It returns a [*MismatchError] if dir
// already belongs to a different cluster.
func (id *Identity) SetClusterID(dir, cluster string) error {
	if raw, err := hex.DecodeString(cluster); err != nil || len(raw) == 0 {
		return fmt.Errorf("data directory %s: cluster id %q is not hexadecimal", dir, cluster)
	}
	if id.ClusterID != "" && id.ClusterID != cluster {
		return &MismatchError{Dir: dir, Field: "cluster id", Have: id.ClusterID, Want: cluster}
	}
	id.ClusterID = cluster
	return nil
}

// encode returns the content of skiff.json: the identity in an envelope with its checksum.
func encode(id Identity) ([]byte, error) {
	raw, err := json.Marshal(id)
	if err != nil {
		return nil, err
	}
	data, err := json.MarshalIndent(envelope{raw, checksum(raw)}, "", "  ")
	return append(data, '\n'), err
}

// decode verifies the checksum and decodes an identity. If the format is unknown, only Format is
// set.
func decode(data []byte) (Identity, error) {
	var e envelope
	if err := json.Unmarshal(data, &e); err != nil {
		return Identity{}, err
	}
	if e.Identity == nil || e.CRC32C == "" {
		return Identity{}, errors.New(`"identity" or "crc32c" is missing`)
	}

	var raw bytes.Buffer
	if err := json.Compact(&raw, e.Identity); err != nil {
		return Identity{}, err
	}
	if sum := checksum(raw.Bytes()); sum != e.CRC32C {
		return Identity{}, fmt.Errorf("the checksum is %s, but %s was written", sum, e.CRC32C)
	}

	var version struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(raw.Bytes(), &version); err != nil {
		return Identity{}, err
	}
	if !isKnownFormat(version.Format) {
		return Identity{Format: version.Format}, nil
	}

	var id Identity
	if err := json.Unmarshal(raw.Bytes(), &id); err != nil {
		return Identity{}, err
	}
	return id, id.validate()
}

// validate returns an error if a required field of a decoded identity is missing or malformed.
func (id Identity) validate() error {
	if id.Address == "" {
		return errors.New(`"address" is missing`)
	}
	if id.LogStore == "" {
		return errors.New(`"log_store" is missing`)
	}
	if raw, err := hex.DecodeString(id.Incarnation); err != nil || len(raw) != incarnationSize {
		return fmt.Errorf(`"incarnation" %q is not %d bytes in hexadecimal`, id.Incarnation, incarnationSize)
	}
	if _, err := hex.DecodeString(id.ClusterID); err != nil {
		return fmt.Errorf(`"cluster_id" %q is not hexadecimal`, id.ClusterID)
	}
	if r := id.Recovery; r != nil {
		if raw, err := hex.DecodeString(r.ClusterID); err != nil || len(raw) == 0 || r.Index == 0 || r.Term == 0 {
			return fmt.Errorf(`"recovery" %+v is incomplete`, *r)
		}
	}
	return nil
}

func checksum(data []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))
}
