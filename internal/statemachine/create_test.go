package statemachine

import (
	"bytes"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// The create permission does not exist below its feature level. Members of earlier versions reject
// granting it, and require the write and read permissions for a put-if-absent.
func TestRightToCreateNeedsLevel(t *testing.T) {
	m := machineWith(t, command.SupportedLevels...)
	index := uint64(0)
	next := func() uint64 { index++; return index }
	change := func(changes ...access.Change) command.Status {
		return m.results(t, entry(next(), command.EncodeAccess(access.EncodeChanges(changes))))[0].Status
	}

	prefix := []byte("event/")
	m.results(t, registerEntry(next()))
	if s := change(
		access.Change{Op: access.Grant, Role: "root", Right: access.Administer},
		access.Change{Op: access.Grant, Role: "writer", Right: access.Write, Prefix: prefix},
	); s != command.StatusOK {
		t.Fatalf("the first grants: %v, want StatusOK", s)
	}

	creates := access.Change{Op: access.Grant, Role: "meter", Right: access.Create, Prefix: prefix}
	key := keyspace.Users.Name([]byte("event/1"))
	putIfAbsent := func(role string) (missing int, denied bool) {
		i := next()
		e := writeEntry(i, 1, i, i, command.Write{
			Conditions: []command.Condition{{Kind: command.CondVersion, Key: key}},
			Ops:        []command.Op{{Key: key}},
		})
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(access.Client(role))})
		if rejected := m.results(t, e)[0].Outcomes[0].Rejected; len(rejected) > 0 {
			return rejected[0].MissingPermission()
		}
		return 0, false
	}

	before := m.Rights().Encode()
	if s := change(creates); s != command.StatusInvalid || !bytes.Equal(m.Rights().Encode(), before) {
		t.Errorf("the right is given below its level: %v, want StatusInvalid and an unchanged table", s)
	}
	if s := change(access.Change{Op: access.Revoke, Role: "nobody", Right: access.Create}); s != command.StatusOK {
		t.Errorf("taken from a role that does not exist: %v, want StatusOK", s) // earlier versions accept this too
	}
	if missing, denied := putIfAbsent("writer"); !denied || missing != 1 {
		t.Errorf("below the level: need %d is missing: %t; want need 1 missing, the condition's read permission",
			missing, denied)
	}

	for _, level := range command.SupportedLevels[1:command.LevelCreate] {
		m.results(t, entry(next(), command.EncodeLevel(level)))
	}
	if s := change(creates); s != command.StatusOK {
		t.Errorf("the right is refused at its level: %v, want StatusOK", s)
	}
	if missing, denied := putIfAbsent("meter"); denied {
		t.Errorf("need %d is missing at the level", missing)
	}
	if _, denied := putIfAbsent("writer"); denied {
		t.Error("a role with write permission may not create keys")
	}
}
