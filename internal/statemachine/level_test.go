package statemachine

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// testLevels are made-up feature levels, in which OpAppend needs level 2.
var testLevels = command.Levels{
	{Number: 1, Since: "0.1", Kind: command.KindLevel, Condition: command.CondValue, Op: command.OpDelete},
	{Number: 2, Since: "0.2", Kind: command.KindLevel, Condition: command.CondValue, Op: command.OpAppend},
	{Number: 3, Since: "0.3", Kind: command.KindLevel, Condition: command.CondValue, Op: command.OpAppend},
}

// machineAt returns a machine with an empty state that supports testLevels up to a level.
func machineAt(t *testing.T, level uint64) *machine {
	t.Helper()
	return machineWith(t, testLevels[:level]...)
}

// machineWith returns a machine with an empty state that supports these levels.
func machineWith(t *testing.T, levels ...command.Level) *machine {
	t.Helper()
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = store.Close() }) // Close is idempotent
	m, err := openMachine(store, levels)
	require.NoError(t, err)
	return m
}

func levelEntry(index, level uint64) Entry {
	return entry(index, command.EncodeLevel(testLevels[level-1]))
}

func appendEntry(index, session, seq uint64) Entry {
	return writeEntry(index, session, seq, seq, command.Write{Ops: []command.Op{{Kind: command.OpAppend, Key: []byte("k")}}})
}

func TestFeatureLevel(t *testing.T) {
	for _, test := range []struct {
		name     string
		supports uint64
		entries  []Entry
		want     uint64   // the level after the entries
		reported []uint64 // the arguments of OnLevel
		fails    bool
		outdated bool // with an OutdatedError
	}{
		{"begins at 1", 3, []Entry{registerEntry(1)}, 1, nil, false, false},
		{"rises", 3, []Entry{levelEntry(1, 2)}, 2, []uint64{2}, false, false},
		{"rises by more than one", 3, []Entry{levelEntry(1, 3)}, 3, []uint64{3}, false, false},
		{"does not fall", 3, []Entry{levelEntry(1, 3), levelEntry(2, 2)}, 3, []uint64{3}, false, false},
		{
			"allows its features from the next entry on", 3,
			[]Entry{registerEntry(1), levelEntry(2, 2), appendEntry(3, 1, 1)}, 2, []uint64{2}, false, false,
		},
		{"rejects features of a later level", 3, []Entry{registerEntry(1), appendEntry(2, 1, 1), levelEntry(3, 2)}, 1, nil, true, false},
		{"fails at an unsupported level", 1, []Entry{levelEntry(1, 2)}, 1, nil, true, true},
	} {
		for _, together := range []bool{true, false} {
			m := machineAt(t, test.supports)
			var err error
			if together {
				_, err = m.Apply(test.entries)
			} else {
				for _, e := range test.entries {
					_, err = m.Apply([]Entry{e})
				}
			}

			_, outdated := errors.AsType[*OutdatedError](err)
			if (err != nil) != test.fails || outdated != test.outdated {
				t.Errorf("%s: %v; want an error: %t, an OutdatedError: %t", test.name, err, test.fails, test.outdated)
			}
			if m.Level() != test.want || !slices.Equal(m.levels, test.reported) {
				t.Errorf("%s: level %d, reported %v; want %d and %v", test.name, m.Level(), m.levels, test.want, test.reported)
			}

			again, err := openMachine(m.Store(), testLevels)
			require.NoError(t, err)
			if again.Level() != test.want || again.levels != nil {
				t.Errorf("%s: after a restart level %d, reported %v; want %d", test.name, again.Level(), again.levels, test.want)
			}
		}
	}
}

// A program that does not support a store's feature level rejects the store and leaves it
// unchanged, whether the store is its own or another replica's.
func TestOutdatedVersionRefusesState(t *testing.T) {
	raised, behind := machineAt(t, 2), machineAt(t, 1)
	raised.results(t, registerEntry(1), levelEntry(2, 2))
	before := raised.checksum(t)
	want := &OutdatedError{Level: 2, Since: "0.2", Supported: 1}

	_, err := openMachine(raised.Store(), testLevels[:1])
	if got, _ := errors.AsType[*OutdatedError](err); !reflect.DeepEqual(got, want) {
		t.Errorf("opening it: %v, want %v", err, want)
	}
	behind.results(t, registerEntry(1))
	own := behind.Store()
	if got, _ := errors.AsType[*OutdatedError](behind.CheckSuccessor(raised.Store())); !reflect.DeepEqual(got, want) {
		t.Errorf("as a successor: %v, want %v", got, want)
	}
	if behind.Replace(raised.Store()) == nil {
		t.Error("Replace succeeded, want an error")
	}
	if behind.Store() != own || behind.Level() != 1 {
		t.Errorf("after Replace: level %d, own store: %t; want 1 and true", behind.Level(), behind.Store() == own)
	}
	if raised.checksum(t) != before {
		t.Error("the state has changed")
	}

	if again, err := openMachine(raised.Store(), testLevels); err != nil {
		t.Errorf("a newer program: %v, want no error", err)
	} else if again.Level() != 2 {
		t.Errorf("a newer program is at level %d, want 2", again.Level())
	}
}

func TestRestoredStateReportsFeatureLevel(t *testing.T) {
	ahead, behind := machineAt(t, 3), machineAt(t, 3)
	ahead.results(t, levelEntry(1, 3))
	require.NoError(t, behind.CheckSuccessor(ahead.Store()))
	require.NoError(t, behind.Replace(ahead.Store()))
	if behind.Level() != 3 || !slices.Equal(behind.levels, []uint64{3}) {
		t.Errorf("level %d, reported %v; want 3 and [3]", behind.Level(), behind.levels)
	}
}
