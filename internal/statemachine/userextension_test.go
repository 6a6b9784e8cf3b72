package statemachine

import (
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// From LevelLeases on, a role that may write a key may also attach it to a lease.
func TestLeasePermissions(t *testing.T) {
	m := machineWith(t, command.SupportedLevels...)
	m.results(t, registerEntry(1), entry(2, command.EncodeAccess(access.EncodeChanges([]access.Change{
		{Op: access.Grant, Role: "root", Right: access.Administer},
		{Op: access.Grant, Role: "till", Right: access.Write, Prefix: []byte("till/")},
	}))), entry(3, command.EncodeLevel(command.SupportedLevels[1])), entry(4, command.EncodeLevel(command.SupportedLevels[2])))
	m.results(t, writeEntry(5, 1, 5, 5, command.Write{Ops: []command.Op{{Key: keyspace.Lease(7)}}}))
	key := keyspace.Users.Name([]byte("till/1"))
	exists := command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(7)}
	denied := func(index uint64, conditions ...command.Condition) bool {
		e := writeEntry(index, 1, index, index, command.Write{
			Conditions: conditions,
			Ops:        []command.Op{{Key: key}, {Key: keyspace.Attachment(7, key)}, {Key: keyspace.LeaseUsed(7)}},
		})
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(access.Client("till"))})
		return len(m.results(t, e)[0].Outcomes[0].Rejected) > 0
	}
	if !denied(6, exists) {
		t.Error("it is allowed before the level")
	}
	m.results(t, entry(7, command.EncodeLevel(command.SupportedLevels[command.LevelLeases-1])))
	if denied(8, exists) {
		t.Error("it is denied at the level")
	}
	if !denied(9) {
		t.Error("it is allowed for a lease that may not exist")
	}
}

// From LevelUserExtensions on, a role that may write a user key may also write the same key in a
// user extension. That needs a feature level, because earlier versions deny it.
func TestUserExtensionPermissions(t *testing.T) {
	m := machineWith(t, command.SupportedLevels...)
	m.results(t, registerEntry(1), entry(2, command.EncodeAccess(access.EncodeChanges([]access.Change{
		{Op: access.Grant, Role: "root", Right: access.Administer},
		{Op: access.Grant, Role: "till", Right: access.Write, Prefix: []byte("till/")},
	}))))

	index := uint64(2)
	denied := func(extension, key string) bool {
		index++
		e := writeEntry(index, 1, index, index, command.Write{Ops: []command.Op{{Key: keyspace.Extension(extension).Name([]byte(key))}}})
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(access.Client("till"))})
		return len(m.results(t, e)[0].Outcomes[0].Rejected) > 0
	}

	if !denied("user/outbox", "till/1") {
		t.Error("it is allowed before the level")
	}

	index++
	m.results(t, entry(index, command.EncodeLevel(command.SupportedLevels[1])))
	index++
	m.results(t, entry(index, command.EncodeLevel(command.SupportedLevels[command.LevelUserExtensions-1])))

	for _, test := range []struct {
		extension, key string
		want           bool
	}{
		{"user/outbox", "till/1", false},
		{"user/outbox", "office/1", true},
		{"outbox", "till/1", true},
		{"skiff/owners", "till/1", true},
	} {
		if got := denied(test.extension, test.key); got != test.want {
			t.Errorf("key %s of extension %s: denied %v, want %v", test.key, test.extension, got, test.want)
		}
	}
}
