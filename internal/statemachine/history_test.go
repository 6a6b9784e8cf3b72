package statemachine

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// logOf returns a log whose entry i has the term terms[i-1].
func logOf(terms ...uint64) (log []Entry) {
	for i, term := range terms {
		e := registerEntry(uint64(i + 1))
		e.Term = term
		log = append(log, e)
	}
	return log
}

// other changes the data of the log's last entry, and returns the log.
func other(log []Entry) []Entry {
	last := &log[len(log)-1]
	last.Data = writeEntry(last.Index, 1, 1, 0, ops(putOp("k", "other"))).Data
	return log
}

func TestDivergedReplicasAreDetected(t *testing.T) {
	for _, test := range []struct {
		name         string
		mine, theirs []Entry
		compares     bool // Compare accepts their latest point
		succeeds     bool // CheckSuccessor accepts their state
	}{
		{"equal", logOf(1, 1, 2), logOf(1, 1, 2), true, true},
		{"theirs is behind", logOf(1, 1, 2), logOf(1, 1), true, true},
		{"theirs is ahead", logOf(1, 1), logOf(1, 1, 2), true, true},
		{"another term at the same index", logOf(1, 1, 2), logOf(1, 1, 3), false, false},
		{"another entry at the same index and term", logOf(1, 1, 2), other(logOf(1, 1, 2)), false, false},
		{"another stamp at the same index and term", logOf(1, 1, 2), append(logOf(1, 1), stamped(logOf(1, 1, 2)[2], 1)), false, false},
		// CheckSuccessor accepts the next case, because a store keeps no hashes from within a term.
		{"another entry before, where theirs ends", logOf(1, 1, 2), other(logOf(1, 1)), false, true},
		{
			"another entry before, at the end of a term",
			logOf(1, 1, 2, 2), append(other(logOf(1, 1)), logOf(1, 1, 2, 2)[2:]...), false, false,
		},
	} {
		m, them := freshMachine(t), freshMachine(t)
		m.results(t, test.mine...)
		them.results(t, test.theirs...)
		if got := m.Compare(them.Latest()); got != test.compares {
			t.Errorf("%s: Compare returns %v, want %v", test.name, got, test.compares)
		}
		err := m.CheckSuccessor(them.Store())
		if _, diverged := errors.AsType[*DivergedError](err); diverged == test.succeeds || err != nil && !diverged {
			t.Errorf("%s: CheckSuccessor returns %v; want success: %t, or else a DivergedError",
				test.name, err, test.succeeds)
		}
	}
}

// After a machine was compared with a replica that is ahead, it fails if it applies a different
// entry at that index. It fails before it writes the entry to its store.
func TestStateMachineFailsWhereItDiverges(t *testing.T) {
	for _, test := range []struct {
		name string
		log  []Entry
		fail bool
	}{
		{"the same entries", logOf(1, 1, 2), false},
		{"another entry", other(logOf(1, 1, 2)), true},
		{"another term", logOf(1, 1, 1), true},
	} {
		m, ahead := freshMachine(t), freshMachine(t)
		ahead.results(t, logOf(1, 1, 2)...)
		m.results(t, test.log[:2]...)
		if !m.Compare(ahead.Latest()) {
			t.Fatalf("%s: diverged already", test.name)
		}
		_, err := m.Apply(test.log[2:])
		if d, diverged := errors.AsType[*DivergedError](err); diverged != test.fail || diverged && d.Index != 3 {
			t.Errorf("%s: %v, want a DivergedError at index 3: %t", test.name, err, test.fail)
		}
		applied, err := m.Store().Applied()
		require.NoError(t, err)
		if want := (storage.Position{Index: 2, Term: 1}); test.fail && applied != want {
			t.Errorf("%s: the state is at %v, want %v", test.name, applied, want)
		}
	}
}
