package statemachine

import (
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// From LevelLeases on, a role that may write a key may also attach it to a lease.
func TestLeasePermissions(t *testing.T) {
	const session, lease = 1, 7 // a session's ID is the index of the entry that registers it
	m := machineWith(t, command.SupportedLevels...)
	index := uint64(session)
	next := func() uint64 { index++; return index }
	raiseTo := func(level int) Entry { return entry(next(), command.EncodeLevel(command.SupportedLevels[level-1])) }
	write := func(w command.Write) Entry {
		seq := next() // the entry's index also serves as sequence number and low-water mark
		return writeEntry(seq, session, seq, seq, w)
	}

	// The role till may write its keys, the lease exists, and the cluster is one level short.
	grants := access.EncodeChanges([]access.Change{
		{Op: access.Grant, Role: "root", Right: access.Administer},
		{Op: access.Grant, Role: "till", Right: access.Write, Prefix: []byte("till/")},
	})
	m.results(t,
		registerEntry(session),
		entry(next(), command.EncodeAccess(grants)),
		raiseTo(command.LevelUserExtensions-1),
		raiseTo(command.LevelUserExtensions),
	)
	m.results(t, write(command.Write{Ops: []command.Op{{Key: keyspace.Lease(lease)}}}))

	key := keyspace.Users.Name([]byte("till/1"))
	leaseExists := command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(lease)}
	attachIsDenied := func(conditions ...command.Condition) bool {
		e := write(command.Write{
			Conditions: conditions,
			Ops:        []command.Op{{Key: key}, {Key: keyspace.Attachment(lease, key)}, {Key: keyspace.LeaseUsed(lease)}},
		})
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(access.Client("till"))})
		return len(m.results(t, e)[0].Outcomes[0].Rejected) > 0
	}

	if !attachIsDenied(leaseExists) {
		t.Error("below LevelLeases: attaching the key is allowed, want it denied")
	}

	m.results(t, raiseTo(command.LevelLeases))
	if attachIsDenied(leaseExists) {
		t.Error("at LevelLeases: attaching the key is denied, want it allowed")
	}
	if !attachIsDenied() {
		t.Error("without the condition that the lease exists: attaching the key is allowed, want it denied")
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
