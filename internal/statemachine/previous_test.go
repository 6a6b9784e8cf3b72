package statemachine

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The store retains the overwritten value of each change under the configured prefixes, also after
// a restart.
func TestPreviousValues(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, err := storage.OpenMemory(nil)
		require.NoError(t, err)
		defer store.Close()
		m := newMachine(t, store)

		m.results(t, registerEntry(1), entry(2, command.EncodePrevious([][]byte{[]byte("\x01a"), []byte("\x01b/")})))
		if inside, outside := m.KeepsPrevious([]byte("\x01a1")), m.KeepsPrevious([]byte("\x01b")); !inside || outside {
			t.Fatalf("previous values are kept for a1: %t, for b: %t; want true and false", inside, outside)
		}
		if since := m.PreviousSince(); since != 2 {
			t.Fatalf("PreviousSince = %d, want 2, the entry that set the prefixes", since)
		}

		key := rapid.SampledFrom([]string{"\x01a", "\x01a1", "\x01b/", "\x01b"})
		state, want := map[string]Previous{}, map[uint64]map[int]Previous{}
		var log []Entry
		for i := range uint64(rapid.IntRange(1, 20).Draw(t, "entries")) {
			index, change := i+3, 0
			want[index] = map[int]Previous{}
			writes := make([]command.Write, rapid.IntRange(1, 3).Draw(t, "writes"))
			for j := range writes {
				fails := rapid.IntRange(0, 4).Draw(t, "fails") == 0
				if fails {
					writes[j].Conditions = []command.Condition{{Kind: command.CondPresent, Key: []byte("\x01nosuch")}}
				}
				for range rapid.IntRange(1, 3).Draw(t, "operations") {
					op := putOp(key.Draw(t, "key"), fmt.Sprint(index, change))
					if rapid.Bool().Draw(t, "delete") {
						op = deleteOp(string(op.Key))
					}
					writes[j].Ops = append(writes[j].Ops, op)

					if fails {
						continue
					}
					if old := state[string(op.Key)]; old.Version > 0 && string(op.Key) != "\x01b" {
						want[index][change] = old
					}
					if op.Kind == command.OpDelete {
						delete(state, string(op.Key))
					} else {
						state[string(op.Key)] = Previous{index, op.Value}
					}
					change++
				}
			}
			log = append(log, writeEntry(index, 1, 3*i+1, 1, writes...))
		}

		cut := rapid.IntRange(0, len(log)).Draw(t, "restart")
		m.results(t, log[:cut]...)
		m = newMachine(t, store)
		m.results(t, log[cut:]...)

		for index, want := range want {
			got, known, err := m.Previous(index)
			require.NoError(t, err)
			same := func(a, b Previous) bool { return a.Version == b.Version && bytes.Equal(a.Value, b.Value) }
			if !known || !maps.EqualFunc(got, want, same) {
				t.Fatalf("entry %d has overwritten %v (known: %t), want %v", index, got, known, want)
			}
		}
	})
}

// Previous values are bounded in size. The oldest are deleted first, and values beyond an entry's
// limit are omitted.
func TestPreviousValuesAreBounded(t *testing.T) {
	testmode.OnlyDeep(t)
	m := freshMachine(t)
	large := string(make([]byte, maxPreviousEntry/2))
	m.results(t, registerEntry(1), entry(2, command.EncodePrevious([][]byte{[]byte("\x01")})))
	for i := range uint64(12) {
		m.results(t, writeEntry(i+3, 1, i+1, i+1, ops(putOp("\x01k", large))))
	}

	stored := 0
	require.NoError(t, m.Store().EachPrevious(func(_ uint64, size int) { stored += size }))
	if stored > maxPrevious || stored < maxPrevious/2 {
		t.Errorf("%d bytes are stored, want %d to %d", stored, maxPrevious/2, maxPrevious)
	}
	if _, known, err := m.Previous(4); known || err != nil {
		t.Errorf("entry 4 is known: %t, %v; want it dropped", known, err)
	}
	if values, known, err := m.Previous(14); !known || err != nil || len(values[0].Value) != len(large) {
		t.Errorf("the latest entry: known: %t, %v, %d bytes; want a value of %d bytes",
			known, err, len(values[0].Value), len(large))
	}

	m.results(t, writeEntry(15, 1, 13, 13, ops(putOp("\x01k", ""), putOp("\x01l", large), putOp("\x01m", large), putOp("\x01n", large))))
	m.results(t, writeEntry(16, 1, 14, 14, ops(deleteOp("\x01l"), deleteOp("\x01m"), deleteOp("\x01n"), deleteOp("\x01k"))))
	values, known, err := m.Previous(16)
	if !known || err != nil {
		t.Fatalf("the entry of four deletions: known: %t, %v; want it known", known, err)
	}

	// Two large values fill maxPreviousEntry, so the third one keeps only its version.
	if values[1].Value == nil {
		t.Error("the second deleted value is omitted, want it kept")
	}
	if third := values[2]; third.Value != nil || third.Version != 15 {
		t.Errorf("the third deleted value has %d bytes and version %d, want nil and 15", len(third.Value), third.Version)
	}
}

func FuzzDecodePrevious(f *testing.F) {
	f.Add([]byte{0, 5, 2, 'v', 1, 6, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := decodePrevious(b); err != nil && !errors.Is(err, storage.ErrCorrupt) {
			t.Error(err)
		}
		if err := dropPositions(make([]command.Write, 3), b); err != nil && !errors.Is(err, storage.ErrCorrupt) {
			t.Error(err)
		}
	})
}
