package command_test

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The least-recently-used order is correct after any sequence of uses, additions and removals.
func TestOldestSessions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		model := map[uint64]uint64{} // LastIndex by session id
		table := command.NewSessions(nil)
		for index := uint64(1); index < 40; index++ {
			id := rapid.Uint64Range(1, index).Draw(t, "session")
			s := table.Get(id)
			if _, known := model[id]; known != (s != nil) {
				t.Fatalf("session %d is %v, want it to exist: %t", id, s, known)
			}

			switch rapid.IntRange(0, 3).Draw(t, "what") {
			case 0, 1:
				table.Add(index, &command.Session{LastIndex: index})
				model[index] = index
			case 2:
				if s != nil {
					table.Use(s, index)
					model[id] = index
				}
			case 3:
				table.Remove(id)
				delete(model, id)
			}

			if rapid.IntRange(0, 9).Draw(t, "load") == 0 {
				loaded := map[uint64]*command.Session{}
				for id, last := range model {
					loaded[id] = &command.Session{LastIndex: last}
				}
				table = command.NewSessions(loaded)
			}

			got, _, ok := table.Oldest()
			if table.Len() != len(model) || ok != (len(model) > 0) {
				t.Fatalf("%d sessions, an oldest one: %v; want %d", table.Len(), ok, len(model))
			}
			byAge := func(a, b uint64) int { return cmp.Compare(model[a], model[b]) }
			if ok && got != slices.MinFunc(slices.Collect(maps.Keys(model)), byAge) {
				t.Fatalf("the oldest of %v is %d, want the one with the lowest index", model, got)
			}

			silent, keep, most := rapid.Uint64Range(0, index).Draw(t, "silent since"),
				rapid.IntRange(0, 20).Draw(t, "keep"), rapid.IntRange(0, 9).Draw(t, "most")
			var want [][]byte
			for _, id := range slices.SortedFunc(maps.Keys(model), byAge) {
				if model[id] <= silent && len(want) < min(most, len(model)-keep) {
					want = append(want, command.EncodeEnd(id, command.Proof{}))
				}
			}
			if got := table.CloseIdleCommands(silent, keep, most); !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("silent since %d, of %v: %x, want %x", silent, model, got, want)
			}
		}
	})
}

// When the total weight is too high, sessions that record too much are trimmed. Other sessions lose
// nothing.
func TestSessionsShareResultLimit(t *testing.T) {
	const greedy = 2 * command.MaxAllRemembered / command.MaxRemembered
	table := command.NewSessions(nil)
	modest := &command.Session{LastIndex: 1}
	table.Add(1, modest)
	modest.Record(command.Outcome{Span: span(0, 1), Index: 1})

	size := 0
	for id := uint64(2); id < 2+greedy; id++ {
		s := &command.Session{LastIndex: id}
		table.Add(id, s)
		for first := uint64(0); first < command.MaxRemembered; first += command.MaxWrites {
			o := command.Outcome{Span: span(first, command.MaxWrites), Index: id}
			for seq := first; seq < o.End(); seq++ {
				o.Rejected = append(o.Rejected, command.Rejection{Write: seq})
			}
			s.Record(o)
			table.Account(s)
		}
		size += len(s.Encode())
	}
	if most := 4 * 2 * command.MaxAllRemembered; size > most {
		t.Errorf("%d bytes are remembered, want at most %d", size, most)
	}

	table.Account(modest)
	if _, seen := modest.Lookup(span(0, 1)); !seen {
		t.Error("a modest session has lost an outcome")
	}
}

// Loading sessions must not trim them, or a restarted node would diverge from the other nodes. A
// session that only resolves known writes records nothing. It becomes the most recently used
// session with all its outcomes, although the total weight is too high.
func TestLoadKeepsResults(t *testing.T) {
	table := command.NewSessions(nil)
	last := uint64(0)
	const many = command.MaxAllRemembered/command.MaxRemembered + 1
	for ; last < many; last++ {
		s := &command.Session{LastIndex: last + 1}
		table.Add(last+1, s)
		for first := uint64(0); first < command.MaxRemembered; first += command.MaxWrites {
			o := command.Outcome{Span: span(first, command.MaxWrites), Index: last + 1}
			for seq := first; seq < o.End(); seq++ {
				o.Rejected = append(o.Rejected, command.Rejection{Write: seq})
			}
			s.Record(o)
		}
		table.Account(s)
	}
	table.Use(table.Get(1), last+1)

	loaded := map[uint64]*command.Session{}
	for id := range last {
		s, err := command.DecodeSession(table.Get(id + 1).Encode())
		require.NoError(t, err)
		loaded[id+1] = s
	}
	again := command.NewSessions(loaded)
	for id := range last {
		if !bytes.Equal(again.Get(id+1).Encode(), table.Get(id+1).Encode()) {
			t.Errorf("session %d has changed", id+1)
		}
	}
}
