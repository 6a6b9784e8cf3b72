package statemachine

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// Member is a member of the cluster.
type Member struct {
	Address string
	Voter   bool
}

// Members is a Raft configuration: the membership from one log entry on. It must not be modified.
type Members struct {
	Index uint64 // log index of the configuration entry
	List  []Member
}

// Find returns the member at an address.
func (m Members) Find(address string) (Member, bool) {
	i := slices.IndexFunc(m.List, func(m Member) bool { return m.Address == address })
	if i < 0 {
		return Member{}, false
	}
	return m.List[i], true
}

// Admission identifies the log entry that admitted a process at a member's address. An incarnation
// is the random id of a data directory. A process with a different incarnation, such as an earlier
// process with another data directory, is no longer a member.
type Admission struct {
	Incarnation [16]byte
	Term, Index uint64
}

// The stored form of an [Admission] is the incarnation, the term and the index.
const (
	admissionTermOffset  = 16
	admissionIndexOffset = admissionTermOffset + 8
	admissionLen         = admissionIndexOffset + 8
)

// Encode returns the stored form of an admission.
func (a Admission) Encode() []byte {
	b := append(make([]byte, 0, admissionLen), a.Incarnation[:]...)
	b = binary.BigEndian.AppendUint64(b, a.Term)
	return binary.BigEndian.AppendUint64(b, a.Index)
}

func decodeAdmission(b []byte) (Admission, error) {
	if len(b) != admissionLen {
		return Admission{}, fmt.Errorf("%w: an admission of %d bytes", storage.ErrCorrupt, len(b))
	}
	return Admission{
		Incarnation: [16]byte(b[:admissionTermOffset]),
		Term:        binary.BigEndian.Uint64(b[admissionTermOffset:admissionIndexOffset]),
		Index:       binary.BigEndian.Uint64(b[admissionIndexOffset:]),
	}, nil
}

// pastMembers is how many earlier configurations the machine remembers.
const pastMembers = 64

// MemberChange describes a committed change to one member.
type MemberChange struct {
	Kind   MemberChangeKind
	Member Member // after the change; for Left, before it
}

// MemberChangeKind is the kind of a [MemberChange].
type MemberChangeKind uint8

// The kinds of changes.
const (
	Joined MemberChangeKind = iota
	Promoted
	Demoted    // the voter became a nonvoter
	Readmitted // a new incarnation was admitted at the member's address
	Left
)

// membership is the applied, and therefore committed, membership. raft's own configuration may be
// ahead of it. Only the machine modifies it; it may be read concurrently.
type membership struct {
	mu        sync.Mutex
	members   Members
	past      []Members                   // consecutive earlier configurations, oldest first; not persisted
	admitted  map[string]Admission        // by address: which process is the member
	locations map[string]command.Location // by address: region and zone
	changes   []MemberChange              // not yet reported
}

// Members returns the membership that the machine has applied.
func (m *Machine) Members() Members {
	m.membership.mu.Lock()
	defer m.membership.mu.Unlock()
	return m.membership.members
}

// MembersAt returns the configuration that was in effect at a log index, which must already be
// applied. known is false if that configuration was superseded before the last restart or snapshot
// transfer, or more than pastMembers changes ago.
func (m *Machine) MembersAt(index uint64) (at Members, known bool) {
	m.membership.mu.Lock()
	defer m.membership.mu.Unlock()

	if m.membership.members.Index <= index {
		return m.membership.members, true
	}
	for _, past := range slices.Backward(m.membership.past) {
		if past.Index <= index {
			return past, true
		}
	}
	return Members{}, false
}

// Location returns the region and zone of the member at an address, zero if they are not known.
func (m *Machine) Location(address string) command.Location {
	m.membership.mu.Lock()
	defer m.membership.mu.Unlock()
	return m.membership.locations[address]
}

// Admitted returns which process, identified by its data directory, was last admitted as the member
// at an address. It returns false if no process was.
func (m *Machine) Admitted(address string) (Admission, bool) {
	m.membership.mu.Lock()
	defer m.membership.mu.Unlock()
	a, admitted := m.membership.admitted[address]
	return a, admitted
}

// membershipChanged passes the changes since the last call to OnMembership.
func (m *Machine) membershipChanged() {
	changes := m.membership.takeChanges()
	if m.config.OnMembership != nil {
		m.config.OnMembership(changes)
	}
}

// load replaces the membership with the one in a store: the Raft configuration, the process that is
// admitted at each address, and the members' locations. decode decodes a Raft configuration.
func (m *membership) load(store *storage.Store, decode func([]byte) ([]Member, error)) error {
	c, err := store.Configuration()
	if err != nil {
		return err
	}

	var members []Member
	if c.Index > 0 {
		if members, err = decode(c.Data); err != nil {
			return fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}
	}

	admitted := map[string]Admission{}
	err = store.Admitted(func(address string, data []byte) (err error) {
		admitted[address], err = decodeAdmission(data)
		return err
	})
	if err != nil {
		return err
	}

	locations := map[string]command.Location{}
	err = store.Locations(func(address string, l storage.Location) { locations[address] = command.Location(l) })
	if err != nil {
		return err
	}

	m.configure(Members{Index: c.Index, List: members})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.admitted, m.locations = admitted, locations
	m.past = nil // configurations may have been skipped
	return nil
}

// configure switches to a new configuration, and records the differences as changes.
func (m *membership) configure(next Members) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, member := range next.List {
		switch old, wasMember := m.members.Find(member.Address); {
		case !wasMember:
			m.addChange(Joined, member)
		case member.Voter && !old.Voter:
			m.addChange(Promoted, member)
		case old.Voter && !member.Voter:
			m.addChange(Demoted, member)
		}
	}

	for _, old := range m.members.List {
		if _, stays := next.Find(old.Address); !stays {
			m.addChange(Left, old)
			delete(m.locations, old.Address)
		}
	}

	m.past = append(m.past, m.members)
	if len(m.past) > pastMembers {
		m.past = slices.Delete(m.past, 0, 1)
	}
	m.members = next
}

func (m *membership) recordLocation(address string, l command.Location) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locations == nil {
		m.locations = map[string]command.Location{}
	}
	m.locations[address] = l
}

// admit records which process is the member at an address. If the process has another incarnation
// (data directory) than before, admit reports the member as Readmitted. The exception is the first
// admission of a nonvoter, which is a normal part of joining.
func (m *membership) admit(address string, a Admission) {
	m.mu.Lock()
	defer m.mu.Unlock()

	old, admittedBefore := m.admitted[address]
	member, isMember := m.members.Find(address)
	joining := !admittedBefore && !member.Voter
	if isMember && !joining && old.Incarnation != a.Incarnation {
		m.addChange(Readmitted, member)
	}

	if m.admitted == nil {
		m.admitted = map[string]Admission{}
	}
	m.admitted[address] = a
}

// addChange queues a change for OnMembership. The caller holds mu.
func (m *membership) addChange(kind MemberChangeKind, member Member) {
	m.changes = append(m.changes, MemberChange{kind, member})
}

// takeChanges returns the changes since the last call.
func (m *membership) takeChanges() []MemberChange {
	m.mu.Lock()
	defer m.mu.Unlock()
	changes := m.changes
	m.changes = nil
	return changes
}
