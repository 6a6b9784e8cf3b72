package command_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

var sampleExpiries = command.Write{
	Conditions: []command.Condition{{Kind: command.CondLease, Key: []byte("\x01a"), Version: 300}, command.ExpiryCheck},
	Ops: []command.Op{
		command.Attach(command.Op{Key: []byte("\x01a")}, command.Lifetime{Lease: 300, Expiry: 1 << 50}),
		command.Attach(command.Op{Key: []byte("\x01b")}, command.Lifetime{Lease: 300, Expiry: command.ExpiryLeased}),
		command.Attach(command.Op{Key: []byte("\x01c")}, command.Lifetime{Lease: 300, Expiry: command.ExpiryUnknown}),
		command.KeepExpiry(command.Op{Key: []byte("\x01d")}),
		command.DropExpiry([]byte("\x01e")),
	},
}

// A read set of any size agrees with a loop over its conditions.
func TestReadSet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	const keys = 60
	for range 2000 {
		conditions := make([]command.Condition, r.IntN(20))
		for i := range conditions {
			start := byte(r.IntN(keys))
			conditions[i] = command.Condition{Kind: command.CondVersion, Key: []byte{start}, Version: r.Uint64N(2)}
			if r.IntN(2) == 0 {
				conditions[i].Kind, conditions[i].Limit = command.CondRange, []byte{start + byte(r.IntN(8))}
			}
		}

		read := command.NewReadSet(conditions)
		for key := range byte(keys) {
			want := slices.ContainsFunc(conditions, func(c command.Condition) bool {
				if c.Kind == command.CondRange {
					return c.Key[0] <= key && key < c.Limit[0]
				}
				return c.Key[0] == key && c.Version != 0
			})
			if got := read.Rewrites(command.Op{Key: []byte{key}}); got != want {
				t.Fatalf("key %d in %v: got %t, want %t", key, conditions, got, want)
			}
		}
	}
}
