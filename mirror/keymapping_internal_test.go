package mirror

import (
	"slices"
	"testing"

	"github.com/skiffdb/skiff"
)

// MapKey and MapValue may work in place, although a change is mapped again after ErrNoSpace.
func TestMapInPlace(t *testing.T) {
	reverse := func(b []byte) []byte {
		slices.Reverse(b)
		return b
	}
	m := keyMapping{mapKey: reverse, mapValue: func(key, value []byte) []byte {
		return append(reverse(value), reverse(key)...)
	}}

	key, value := []byte("ab"), []byte("12")
	for attempt := range 2 {
		if op, _ := m.toOperation(skiff.Change{Key: key, Value: value}); string(op.key) != "ba" ||
			string(op.value) != "21ba" {
			t.Errorf("attempt %d: got %s=%s, want ba=21ba", attempt, op.key, op.value)
		}
	}
}
