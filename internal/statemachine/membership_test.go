package statemachine

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func admitEntry(index uint64, address string, incarnation byte) Entry {
	return entry(index, command.EncodeAdmit(address, []byte{15: incarnation}))
}

func TestMembershipChangesAreReported(t *testing.T) {
	m := freshMachine(t)
	for i, step := range []struct {
		name  string
		entry func(index uint64) Entry
		want  []MemberChange
	}{
		{"bootstrap", members("a*", "b*"), []MemberChange{{Joined, Member{"a", true}}, {Joined, Member{"b", true}}}},
		{"the same in another order", members("b*", "a*"), nil},
		{"the first admission of a voter", admits("b", 1), []MemberChange{{Readmitted, Member{"b", true}}}},
		{"a nonvoter joins", members("a*", "b*", "c"), []MemberChange{{Joined, Member{"c", false}}}},
		{"its first admission", admits("c", 1), nil},
		{"its admission again", admits("c", 1), nil},
		{"a promotion", members("a*", "b*", "c*"), []MemberChange{{Promoted, Member{"c", true}}}},
		{"an admission with another data directory", admits("c", 2), []MemberChange{{Readmitted, Member{"c", true}}}},
		{"a demotion", members("a*", "b*", "c"), []MemberChange{{Demoted, Member{"c", false}}}},
		{
			"several at once", members("a*", "d*"),
			[]MemberChange{{Joined, Member{"d", true}}, {Left, Member{"b", true}}, {Left, Member{"c", false}}},
		},
		{"an admission after leaving", admits("c", 1), nil},
	} {
		m.changes = nil
		m.results(t, step.entry(uint64(i+1)))
		if !reflect.DeepEqual(m.changes, step.want) {
			t.Errorf("%s: reported %+v, want %+v", step.name, m.changes, step.want)
		}

		// A restart reports nothing, and does not change the membership.
		again := newMachine(t, m.Store())
		if len(again.changes) > 0 || !reflect.DeepEqual(again.Members(), m.Members()) {
			t.Errorf("%s: after a restart %+v, reported %+v; want %+v", step.name, again.Members(), again.changes, m.Members())
		}
	}

	if got, want := m.Members(), (Members{10, []Member{{"a", true}, {"d", true}}}); !reflect.DeepEqual(got, want) {
		t.Errorf("members are %+v, want %+v", got, want)
	}
	for _, m := range []*Machine{m.Machine, newMachine(t, m.Store()).Machine} {
		if got, known := m.Admitted("c"); !known || got != (Admission{[16]byte{15: 1}, 1, 11}) {
			t.Errorf("admitted at c: %+v, %v; want its last admission, at index 11", got, known)
		}
		if got, known := m.Admitted("a"); known {
			t.Errorf("admitted at a: %+v, want no admission", got)
		}
	}
}

// MembersAt knows the configuration at an index, unless it is too old or from before a restart.
func TestMembersAt(t *testing.T) {
	m := freshMachine(t)
	for index := uint64(1); index <= 3*pastMembers; index += 3 {
		m.results(t, membershipEntry(index, "a*", fmt.Sprint("b", index)))
	}
	check := func(m *Machine, index, want uint64) {
		t.Helper()
		if got, known := m.MembersAt(index); got.Index != want || known != (want > 0) {
			t.Errorf("at %d: %+v, %v; want that of %d", index, got, known, want)
		}
	}
	last := uint64(3*pastMembers - 2)
	check(m.Machine, last+1, last)
	check(m.Machine, last-1, last-3)
	check(m.Machine, 5, 4)
	m.results(t, membershipEntry(last+3, "a*"), membershipEntry(last+6, "a*"), membershipEntry(last+9, "a*"))
	check(m.Machine, 5, 0)
	again := newMachine(t, m.Store())
	check(again.Machine, last+8, 0)
	check(again.Machine, last+9, last+9)
}

// A member's location is deleted when the member is removed, even if one batch contains several
// configurations. A joining node's location may be recorded before the node is a member.
func TestLocationsOfFormerMembers(t *testing.T) {
	at := command.Location{Zone: "a"}
	log := []Entry{
		membershipEntry(1, "a*"), entry(2, command.EncodeLocation("b", at)), membershipEntry(3, "a*", "b"),
		entry(4, command.EncodeLocation("c", at)), membershipEntry(5, "a*"), membershipEntry(6, "a*", "c"),
	}
	together, apart := freshMachine(t), freshMachine(t)
	together.results(t, log...)
	for _, e := range log {
		apart.results(t, e)
	}
	for name, m := range map[string]*Machine{
		"one batch":          together.Machine,
		"several":            apart.Machine,
		"restarted":          newMachine(t, together.Store()).Machine,
		"several, restarted": newMachine(t, apart.Store()).Machine,
	} {
		if left, joined := m.Location("b"), m.Location("c"); left != (command.Location{}) || joined != at {
			t.Errorf("%s: %+v of a former member, %+v of a new one; want none and %+v", name, left, joined, at)
		}
	}
}

func TestLocations(t *testing.T) {
	m := freshMachine(t)
	want := command.Location{Region: "eu", Zone: "a", Standby: true}
	m.results(t, entry(1, command.EncodeLocation("a", command.Location{Region: "us"})), entry(2, command.EncodeLocation("a", want)))
	for _, m := range []*Machine{m.Machine, newMachine(t, m.Store()).Machine} {
		if got, none := m.Location("a"), m.Location("b"); got != want || none != (command.Location{}) {
			t.Errorf("locations %+v and %+v, want %+v and none", got, none, want)
		}
	}
}

func members(list ...string) func(uint64) Entry {
	return func(index uint64) Entry { return membershipEntry(index, list...) }
}

func admits(address string, incarnation byte) func(uint64) Entry {
	return func(index uint64) Entry { return admitEntry(index, address, incarnation) }
}

func TestDamagedMembershipIsCorrupt(t *testing.T) {
	undecodable := errors.New("undecodable")
	for name, damage := range map[string]func(*storage.Batch) error{
		"members":   func(b *storage.Batch) error { return b.SetConfiguration(storage.Configuration{Index: 1}) },
		"admission": func(b *storage.Batch) error { b.SetAdmitted("a", make([]byte, admissionLen-1)); return nil },
	} {
		store, err := storage.OpenMemory(nil)
		require.NoError(t, err)
		defer store.Close()
		var b storage.Batch
		require.NoError(t, damage(&b))
		require.NoError(t, store.Write(&b))
		_, err = New(store, Config{DecodeMembers: func([]byte) ([]Member, error) { return nil, undecodable }})
		if !errors.Is(err, storage.ErrCorrupt) {
			t.Errorf("%s: %v, want ErrCorrupt", name, err)
		}
	}
}
