package statemachine

import (
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Replaying the log without the skipped writes yields the state, also after a restart.
func TestClearSkippedWrites(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, err := storage.OpenMemory(nil)
		require.NoError(t, err)
		defer store.Close()
		m := newMachine(t, store)

		log := []Entry{registerEntry(1)}
		key := rapid.SampledFrom([]string{"\x01a", "\x01b", "\x01c"})
		seq := uint64(1)
		for range rapid.IntRange(1, 30).Draw(t, "entries") {
			index := uint64(len(log) + 1)
			writes := make([]command.Write, rapid.IntRange(1, 4).Draw(t, "writes"))
			for i := range writes {
				w := &writes[i]
				w.Ops = []command.Op{putOp(key.Draw(t, "key"), fmt.Sprint(index, i))}
				if rapid.Bool().Draw(t, "delete") {
					w.Ops = append(w.Ops, deleteOp(key.Draw(t, "deleted")))
				}
				if rapid.Bool().Draw(t, "condition") {
					w.Conditions = []command.Condition{{Kind: command.CondPresent, Key: []byte(key.Draw(t, "present"))}}
				}
			}
			switch rapid.IntRange(0, 9).Draw(t, "kind") {
			case 0:
				log = append(log, writeEntry(index, 77, seq, seq, writes...)) // no session
			case 1, 2:
				from := seq - min(seq-1, uint64(len(writes))) // retry some earlier writes
				log = append(log, writeEntry(index, 1, from, 1, writes...))
				seq = max(seq, from+uint64(len(writes)))
			default:
				log = append(log, writeEntry(index, 1, seq, 1, writes...))
				seq += uint64(len(writes))
			}
		}

		cut := rapid.IntRange(0, len(log)).Draw(t, "restart")
		m.results(t, log[:cut]...)
		m = newMachine(t, store)
		m.results(t, log[cut:]...)

		state := map[string]string{}
		for _, e := range log {
			c, err := command.Decode(e.Data)
			require.NoError(t, err)
			known, err := m.ClearSkippedWrites(e.Index, c.Writes)
			require.NoError(t, err)
			if !known {
				t.Fatal(e.Index, " is forgotten")
			}
			for _, w := range c.Writes {
				for _, op := range w.Ops {
					if op.Kind == command.OpDelete {
						delete(state, string(op.Key))
					} else {
						state[string(op.Key)] = fmt.Sprintf("%s@%d", op.Value, e.Index)
					}
				}
			}
		}

		stored := map[string]string{}
		it := store.NewIterator(nil, nil)
		defer it.Release()
		for it.Next() {
			stored[string(it.Key())] = fmt.Sprintf("%s@%d", it.Value(), it.Version())
		}
		if !maps.Equal(state, stored) {
			t.Fatalf("the log gives %q, the state is %q", state, stored)
		}
	})
}

// Records that are too old are deleted, and ClearSkippedWrites then reports the entry as unknown.
func TestOldSkippedWriteRecordsAreDeleted(t *testing.T) {
	m := freshMachine(t)
	failing := command.Write{
		Conditions: []command.Condition{{Kind: command.CondPresent, Key: []byte("\x01k")}},
		Ops:        []command.Op{putOp("\x01k", "v")},
	}
	records := func() (indexes []uint64) {
		require.NoError(t, m.Store().EachNoEffect(0, func(index uint64) { indexes = append(indexes, index) }))
		return indexes
	}
	m.results(t, registerEntry(1), writeEntry(2, 1, 1, 1, failing), writeEntry(3, 1, 2, 1, failing))
	for _, test := range []struct {
		index uint64
		left  int
		known bool // whether the entry at index 2 is known
	}{
		{HistoryLength + 1, 2, true}, {HistoryLength + 2, 1, false}, {HistoryLength + 3, 0, false},
	} {
		m.results(t, registerEntry(test.index))
		known, err := m.ClearSkippedWrites(2, []command.Write{failing})
		require.NoError(t, err)
		if got := records(); len(got) != test.left || known != test.known {
			t.Errorf("at %d: records of %d, known %t; want %d records, known %t",
				test.index, got, known, test.left, test.known)
		}
	}
}
