package statemachine

import (
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Without an admin, members of 0.19.0 apply the entries of every caller, and stored logs have such
// entries. So roles restrict them only from LevelRoles on.
func TestRolesWithoutAdminNeedLevel(t *testing.T) {
	m := machineWith(t, command.SupportedLevels...)
	index := uint64(0)
	next := func() uint64 { index++; return index }
	resultFor := func(caller access.Caller, e Entry) command.Result {
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(caller)})
		return m.results(t, e)[0]
	}

	m.results(t, registerEntry(next()))
	grant := []access.Change{{Op: access.Grant, Role: "app", Right: access.Write, Prefix: []byte("a/")}}
	m.results(t, entry(next(), command.EncodeAccess(access.EncodeChanges(grant))))

	key := keyspace.Users.Name([]byte("b/1"))
	for _, level := range command.SupportedLevels[1:] {
		m.results(t, entry(next(), command.EncodeLevel(level)))

		for _, caller := range []access.Caller{"", access.Client(""), access.Client("app"), access.Client("other")} {
			want := caller.HasRoles() && level.Number >= command.LevelRoles
			i := next()
			put := resultFor(caller, writeEntry(i, 1, i, i, command.Write{Ops: []command.Op{{Key: key}}}))
			previous := resultFor(caller, entry(next(), command.EncodePrevious(nil)))

			if denied := len(put.Outcomes[0].Rejected) > 0; denied != want {
				t.Errorf("level %d, a put of %v: denied %t, want %t", level.Number, caller, denied, want)
			}
			if denied := previous.Status == command.StatusDenied; denied != want {
				t.Errorf("level %d, KeepPrevious of %v: denied %t, want %t", level.Number, caller, denied, want)
			}
		}
	}
}
