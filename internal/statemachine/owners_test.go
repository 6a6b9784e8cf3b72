package statemachine

import (
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// The number of owned prefixes is bounded, even within one write. TestOwners covers the rest
// through the public API.
func TestOwnersAreBounded(t *testing.T) {
	o := &owners{map[string]bool{}, map[int]int{}}
	var ops []command.Op
	for i := range maxOwners + 1 {
		ops = append(ops, command.Op{Key: keyspace.Owners.Name(fmt.Append(nil, i))})
	}

	if i, refused := o.firstRejected(ops, nil); !refused || i != maxOwners {
		t.Errorf("operation %d is refused: %t, want operation %d refused", i, refused, maxOwners)
	}
	if i, refused := o.firstRejected(ops[:maxOwners], nil); refused {
		t.Errorf("operation %d is refused, want none", i)
	}

	for _, op := range ops[:maxOwners] {
		o.apply(op)
	}
	if _, refused := o.firstRejected(ops[:1], nil); refused {
		t.Error("an owner that exists cannot be changed")
	}

	for _, op := range ops[:maxOwners] {
		o.apply(command.Op{Kind: command.OpDelete, Key: op.Key})
	}
	if len(o.prefixes)+len(o.lengths) != 0 {
		t.Errorf("%d prefixes and %d lengths are left, want none", len(o.prefixes), len(o.lengths))
	}
}

// Only a condition on the value of the ownership record proves ownership. The release of other
// prefixes does not affect that.
func TestProofOfOwnership(t *testing.T) {
	record := func(prefix string) []byte { return keyspace.Owners.Name([]byte(prefix)) }
	o := &owners{map[string]bool{}, map[int]int{}}
	o.apply(command.Op{Key: record("a/")})
	o.apply(command.Op{Key: record("b/")})
	for range 2 {
		o.apply(command.Op{Kind: command.OpDelete, Key: record("b/")})
	}
	put := []command.Op{{Key: keyspace.Users.Name([]byte("a/1"))}}
	for _, test := range []struct {
		name      string
		condition command.Condition
		rejected  bool
	}{
		{"the record's value", command.Condition{Kind: command.CondValue, Key: record("a/")}, false},
		{"the record's existence", command.Condition{Kind: command.CondPresent, Key: record("a/")}, true},
		{"a similar user key", command.Condition{Kind: command.CondValue, Key: keyspace.Users.Name(record("a/")[1:])}, true},
	} {
		if _, got := o.firstRejected(put, []command.Condition{test.condition}); got != test.rejected {
			t.Errorf("%s: rejected is %t, want %t", test.name, got, test.rejected)
		}
	}
}
