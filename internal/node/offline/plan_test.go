package offline

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

func at(index, term uint64) storage.Position { return storage.Position{Index: index, Term: term} }

func TestPlanOfARecovery(t *testing.T) {
	id := wire.ClusterID{1}
	members := []string{"a", "b", "c"}
	for _, test := range []struct {
		name   string
		survey survey
		want   datadir.Recovery
		err    string
	}{
		{"neither log nor state", survey{address: "a"}, datadir.Recovery{}, "neither log nor state"},
		{"never a member", survey{address: "d", members: members, last: at(5, 2)}, datadir.Recovery{}, "(a, b, c) do not include d"},
		{
			"all is applied",
			survey{address: "a", clusterID: "old", members: members, wasMember: true, applied: 9, last: at(9, 2), term: 2},
			datadir.Recovery{
				ClusterID:    id.String(),
				Index:        1_800_000_000_000_000,
				Term:         3,
				OldClusterID: "old",
				Members:      members,
				LastIndex:    9,
				LastTerm:     2,
				Applied:      9,
			}, "",
		},
		{
			"a log that goes on, and a later term",
			survey{address: "a", members: members, wasMember: true, applied: 4, last: at(9, 2), unapplied: 5, term: 7},
			datadir.Recovery{
				ClusterID: id.String(),
				Index:     1_800_000_000_000_000,
				Term:      8,
				Members:   members,
				LastIndex: 9,
				LastTerm:  2,
				Applied:   4,
				Unapplied: 5,
			}, "",
		},
		{
			"removed by an entry that may never have been committed",
			survey{address: "a", members: members[1:], wasMember: true, last: at(1, 1), term: 1},
			datadir.Recovery{
				ClusterID: id.String(),
				Index:     1_800_000_000_000_000,
				Term:      2,
				Members:   members[1:],
				LastIndex: 1,
				LastTerm:  1,
			}, "",
		},
		{
			"the clock of this machine is behind",
			survey{address: "a", members: members, wasMember: true, last: at(9, 1), term: 1, time: 1_900_000_000_000_000},
			datadir.Recovery{
				ClusterID: id.String(),
				Index:     1_900_000_000_000_000,
				Term:      2,
				Members:   members,
				LastIndex: 9,
				LastTerm:  1,
			}, "",
		},
		{
			"a cluster that began ahead of that clock",
			survey{address: "a", members: members, wasMember: true, last: at(1_900_000_000_000_005, 1), term: 1},
			datadir.Recovery{
				ClusterID: id.String(),
				Index:     1_901_000_000_000_005,
				Term:      2,
				Members:   members,
				LastIndex: 1_900_000_000_000_005,
				LastTerm:  1,
			}, "",
		},
	} {
		got, err := planRecovery(&test.survey, id, 1_800_000_000_000_000)
		var refused *NotMemberError
		if errors.As(err, &refused) != (test.err != "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: %v, want an error about %q", test.name, err, test.err)
		}
		if !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestPlanOfARelocation(t *testing.T) {
	id := wire.ClusterID{1}
	known := survey{address: "a", clusterID: id.String(), members: []string{"a", "b", "c"}, admitted: []string{"b", "gone"}}
	moved := known
	moved.address, moved.movedFrom = "d", "a"
	for _, test := range []struct {
		name   string
		survey survey
		moves  Moves
		want   string // the address and the members, or the error's text
	}{
		{"another member moves", known, Moves{"b": "x"}, "a: a c x"},
		{"the node moves", known, Moves{"a": "x"}, "x: b c x"},
		{"an exchange", known, Moves{"a": "b", "b": "a"}, "b: a b c"},
		{"it has moved there already", moved, Moves{"a": "d"}, "d: b c d"},
		{"it has moved elsewhere", moved, Moves{"a": "x"}, "has already moved from a to d, but the moves give it the address x"},
		{"no member moves", known, Moves{"x": "y"}, "x; the members are a, b, c"},
		{"to a member's address", known, Moves{"a": "b"}, "name b, the address of a member that does not move"},
		{"to a former member's address", known, Moves{"a": "gone"}, "name gone, the address of a former member"},
		{"no cluster", survey{address: "a", members: []string{"a"}}, Moves{"a": "x"}, "do not include a"},
		{"never a member", survey{address: "x", clusterID: id.String(), members: []string{"a"}}, Moves{"a": "b"}, "do not include x"},
	} {
		plan, err := test.moves.plan(&test.survey)
		got := plan.Address + ": " + strings.Join(plan.Members, " ")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
		if err == nil && (plan.ClusterID == id.String() || plan.ClusterID != test.moves.newClusterID(id).String()) {
			t.Errorf("%s: got the cluster ID %s, want %s, which must differ from %s",
				test.name, plan.ClusterID, test.moves.newClusterID(id), id)
		}
	}
}

// The reverse moves restore the cluster's id.
func TestReverseMovesRestoreClusterID(t *testing.T) {
	id := wire.ClusterID{1}
	moves, back := Moves{"a": "x", "b": "c", "c": "b"}, Moves{"x": "a", "b": "c", "c": "b"}
	if got := back.newClusterID(moves.newClusterID(id)); got != id {
		t.Errorf("after the reverse moves: got the cluster ID %s, want %s", got, id)
	}
}

// A relocation keeps the stamps of entries: nodes that apply them again must get the same state.
// Their checksums must still match, or followers would refuse them.
func TestMovedEntriesKeepTheirStamps(t *testing.T) {
	for _, data := range [][]byte{
		command.EncodeAdmit("a", make([]byte, 16)), command.EncodeInit(make([]byte, 16)),
		command.EncodeLocation("a", command.Location{Zone: "z"}), command.EncodeResolve(1, command.Proof{}, 1),
	} {
		stamp := command.AppendChecksum(command.EncodeStamp(command.Stamp{Time: 1}), data)
		moved, err := Moves{"a": "b"}.rewriteEntry(raft.Log{Index: 1, Term: 1, Data: data, Extensions: stamp})
		if err != nil || !bytes.Equal(moved.Extensions, stamp) || !command.Intact(stamp, moved.Data) {
			t.Errorf("%x became %+v, %v, want an entry with the same, valid stamp", data, moved, err)
		}
	}
}
