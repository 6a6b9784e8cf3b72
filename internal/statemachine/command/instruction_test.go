package command_test

import (
	"bytes"
	"math"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// keeperFence is the last condition of the keeper's writes.
var keeperFence = command.Condition{Kind: command.CondVersion, Key: keyspace.LeaseKeeper, Version: 5}

// Stored logs depend on each row. Add rows, and never change one.
func TestClassify(t *testing.T) {
	key := keyspace.Users.Name([]byte("k"))
	on := func(kind command.OpKind, lease uint64) command.Op {
		return command.Op{Kind: kind, Key: keyspace.Attachment(lease, key)}
	}
	nested := keyspace.Attachment(0, key)
	noKey := keyspace.Attachment(0, nil)

	tests := []struct {
		name           string
		op             command.Op
		want, ofKeeper command.TTLInstruction
		key            []byte
	}{
		{name: "put of a key", op: command.Op{Key: key}},
		{name: "deletion of a key", op: command.Op{Kind: command.OpDelete, Key: key}},
		{name: "empty key", op: command.Op{}},
		{name: "record of lease 0", op: command.Op{Key: keyspace.Lease(0)}},
		{name: "usage marker of lease 0", op: command.Op{Kind: command.OpDelete, Key: keyspace.Unlabeled}},
		{name: "truncated ID", op: command.Op{Key: noKey[:len(noKey)-1]}},
		{name: "attachment as a user's key", op: command.Op{Key: keyspace.Users.Name(nested)}},

		{
			name:     "put on a lease",
			op:       on(command.OpPut, 1),
			want:     command.TTLAttach,
			ofKeeper: command.TTLLabel,
			key:      key,
		},
		{
			name:     "append on a lease",
			op:       on(command.OpAppend, 1),
			want:     command.TTLAttach,
			ofKeeper: command.TTLAttach,
			key:      key,
		},
		{
			name:     "deletion on a lease",
			op:       on(command.OpDelete, math.MaxUint64-1),
			want:     command.TTLDetach,
			ofKeeper: command.TTLDetach,
			key:      key,
		},

		{
			name:     "put on 0",
			op:       on(command.OpPut, 0),
			want:     command.TTLKeep,
			ofKeeper: command.TTLUnlabel,
			key:      key,
		},
		{
			name:     "append on 0",
			op:       on(command.OpAppend, 0),
			want:     command.TTLKeep,
			ofKeeper: command.TTLUnlabel,
			key:      key,
		},
		{
			name:     "deletion on 0",
			op:       on(command.OpDelete, 0),
			want:     command.TTLDrop,
			ofKeeper: command.TTLUnlabel,
			key:      key,
		},

		{
			name:     "put on the greatest ID",
			op:       on(command.OpPut, math.MaxUint64),
			want:     command.TTLSuspend,
			ofKeeper: command.TTLSuspend,
			key:      key,
		},
		{
			name:     "append on the greatest ID",
			op:       on(command.OpAppend, math.MaxUint64),
			want:     command.TTLSuspend,
			ofKeeper: command.TTLSuspend,
			key:      key,
		},
		{
			name:     "deletion on the greatest ID",
			op:       on(command.OpDelete, math.MaxUint64),
			want:     command.TTLRelease,
			ofKeeper: command.TTLRelease,
			key:      key,
		},

		{
			name:     "attachment of no key",
			op:       command.Op{Key: noKey},
			want:     command.TTLKeep,
			ofKeeper: command.TTLUnlabel,
		},
		{
			name:     "attachment of an attachment",
			op:       command.Op{Key: keyspace.Attachment(1, nested)},
			want:     command.TTLAttach,
			ofKeeper: command.TTLLabel,
			key:      nested,
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			check := func(want command.TTLInstruction, conditions ...command.Condition) {
				t.Helper()
				w := command.Write{Conditions: conditions, Ops: []command.Op{test.op}}
				if got, key := w.Classify(&test.op); got != want || !bytes.Equal(key, test.key) {
					t.Errorf("got instruction %d for %q, want %d for %q", got, key, want, test.key)
				}
				if got := testing.AllocsPerRun(10, func() { w.Classify(&test.op) }); got != 0 {
					t.Errorf("got %v allocations, want none", got)
				}
			}

			check(test.want)
			check(test.want, keeperFence, command.ExpiryCheck) // only the last condition counts
			check(test.ofKeeper, keeperFence)
		})
	}
}

func TestLifetimes(t *testing.T) {
	put := command.Op{Key: keyspace.Users.Name([]byte("k"))}
	leased := command.Lifetime{Lease: 7, Expiry: command.ExpiryLeased}
	suspended := command.Lifetime{Lease: command.SuspendedLease, Expiry: 1 << 50}

	tests := map[string]struct {
		op   command.Op
		want command.Lifetime
	}{
		"attach":  {op: command.Attach(put, leased), want: leased},
		"detach":  {op: command.Attach(command.Op{Kind: command.OpDelete, Key: put.Key}, leased)},
		"keep":    {op: command.KeepExpiry(put), want: command.Lifetime{Expiry: command.ExpiryKept}},
		"drop":    {op: command.DropExpiry(put.Key)},
		"suspend": {op: command.Attach(put, suspended), want: suspended},
		"release": {op: command.Release(put.Key)},
	}
	for name, test := range tests {
		for writer, conditions := range map[string][]command.Condition{"a client": nil, "the keeper": {keeperFence}} {
			lifetimes := command.Write{Conditions: conditions, Ops: []command.Op{put, test.op}}.Lifetimes()
			if got, ok := lifetimes[string(put.Key)]; !ok || got != test.want {
				t.Errorf("%s by %s: got %+v, %t, want %+v, true", name, writer, got, ok, test.want)
			}
		}
	}
}
