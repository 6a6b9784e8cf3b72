package offline

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Moves maps canonical addresses of members to their new addresses.
type Moves map[string]string

// MovesError means that a set of [Moves] is invalid.
type MovesError struct{ Reason string }

func (e *MovesError) Error() string { return "the moves " + e.Reason }

func badMoves(format string, args ...any) error { return &MovesError{fmt.Sprintf(format, args...)} }

// ParseMoves converts a map from old to new addresses to canonical form, and drops the pairs that
// change nothing. The error is a [*MovesError].
func ParseMoves(given map[string]string) (Moves, error) {
	m := Moves{}
	targets := map[string]bool{} // the new addresses so far
	for old, next := range given {
		from, err := address.Canonical(old)
		if err != nil {
			return nil, badMoves("%v", err)
		}
		to, err := address.Canonical(next)
		if err != nil {
			return nil, badMoves("%v", err)
		}

		if _, twice := m[from]; twice || targets[to] {
			return nil, badMoves("name %s or %s twice", from, to)
		}
		m[from] = to
		targets[to] = true
	}

	maps.DeleteFunc(m, func(from, to string) bool { return from == to })
	if len(m) == 0 {
		return nil, badMoves("have no address that changes")
	}
	return m, nil
}

// newAddress returns the address of a member after the moves.
func (m Moves) newAddress(address string) string {
	if next, moved := m[address]; moved {
		return next
	}
	return address
}

func (m Moves) String() string {
	all := make([]string, 0, len(m))
	for _, from := range slices.Sorted(maps.Keys(m)) {
		all = append(all, from+"="+m[from])
	}
	return strings.Join(all, " ")
}

// newClusterID derives the cluster's id after the moves, by XOR with a hash of the address pairs.
// The hash ignores the direction of each move, so applying the reverse moves restores the original
// id.
func (m Moves) newClusterID(id wire.ClusterID) wire.ClusterID {
	pairs := make([]string, 0, len(m))
	for from, to := range m {
		pairs = append(pairs, min(from, to)+"="+max(from, to))
	}
	slices.Sort(pairs)

	sum := sha256.Sum256([]byte(strings.Join(pairs, " ")))
	for i := range id {
		id[i] ^= sum[i]
	}
	return id
}

// rewriteConfiguration returns an encoded Raft configuration with the new addresses.
func (m Moves) rewriteConfiguration(data []byte) ([]byte, error) {
	if len(data) == 0 {
		return nil, nil // no configuration yet
	}
	c, err := consensus.DecodeConfiguration(data)
	if err != nil {
		return nil, err
	}

	for i, s := range c.Servers {
		to := m.newAddress(string(s.ID))
		c.Servers[i].ID = raft.ServerID(to)
		c.Servers[i].Address = raft.ServerAddress(to)
	}
	return raft.EncodeConfiguration(c), nil
}

// rewriteEntry returns a log entry as if the members had always had their new addresses.
func (m Moves) rewriteEntry(l raft.Log) (*raft.Log, error) {
	var err error
	switch l.Type {
	case raft.LogConfiguration:
		l.Data, err = m.rewriteConfiguration(l.Data)
	case raft.LogCommand:
		var c *command.Command
		if c, err = command.Decode(l.Data); err != nil {
			break
		}
		switch c.Kind {
		case command.KindAdmit: // names the data directory that is the member at an address
			l.Data = command.EncodeAdmit(m.newAddress(c.Address), c.Incarnation[:])
		case command.KindLocation:
			l.Data = command.EncodeLocation(m.newAddress(c.Address), c.Location)
		case command.KindInit: // sets the cluster ID
			id := m.newClusterID(wire.ClusterID(c.ClusterID))
			l.Data = command.EncodeInit(id[:])
		}
	}
	return &l, err
}

// plan validates the moves against s, the summary of a node's directory, and returns the plan for
// the node's relocation.
func (m Moves) plan(s *survey) (plan datadir.Relocation, err error) {
	listedAddress := s.address // the address under which the cluster lists this node
	if s.movedFrom != "" && slices.Contains(s.members, s.movedFrom) {
		listedAddress = s.movedFrom
	}

	id, err := wire.ParseClusterID(s.clusterID)
	switch {
	case err != nil || !slices.Contains(s.members, listedAddress):
		return plan, notMember("the known members (%s) do not include %s", strings.Join(s.members, ", "), listedAddress)
	case listedAddress != s.address && m.newAddress(listedAddress) != s.address:
		return plan, fmt.Errorf("%w: the node has already moved from %s to %s, but the moves give it the address %s",
			errs.ErrMismatch, listedAddress, s.address, m.newAddress(listedAddress))
	}
	if err := m.check(s); err != nil {
		return plan, err
	}

	plan = datadir.Relocation{
		Moves:     m.String(),
		ClusterID: m.newClusterID(id).String(),
		Address:   m.newAddress(listedAddress),
	}
	for _, member := range s.members {
		plan.Members = append(plan.Members, m.newAddress(member))
	}
	slices.Sort(plan.Members)
	return plan, nil
}

// check returns an error if an old address is not a member's, or if a new address belongs or
// belonged to another member that does not move. The records of that other member would otherwise
// apply to the member that moves there.
func (m Moves) check(s *survey) error {
	for from, to := range m {
		_, targetMovesToo := m[to]
		targetIsMember := slices.Contains(s.members, to)
		switch {
		case !slices.Contains(s.members, from):
			return notMember("%s; the members are %s", from, strings.Join(s.members, ", "))
		case targetIsMember && !targetMovesToo:
			return badMoves("name %s, the address of a member that does not move", to)
		case !targetIsMember && slices.Contains(s.admitted, to):
			return badMoves("name %s, the address of a former member; choose an address that was never used", to)
		}
	}
	return nil
}
