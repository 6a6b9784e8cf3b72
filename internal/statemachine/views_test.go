package statemachine

import (
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A view that is requested in time shows exactly the requested index, however the log is batched.
func TestViewAt(t *testing.T) {
	const last = 12
	entries := []Entry{registerEntry(1)}
	for i := uint64(2); i <= last; i++ {
		if i != 7 { // a no-op, which raft does not apply
			entries = append(entries, writeEntry(i, 1, i, 0, ops(putOp(fmt.Sprint(i), "x"))))
		}
	}

	for size := 1; size <= len(entries); size++ {
		m := freshMachine(t)
		waiting := map[uint64]<-chan *storage.Snapshot{}
		for i := uint64(1); i <= last; i++ {
			at, cancel := m.ViewAt(i)
			defer cancel()
			waiting[i] = at
		}
		_, cancel := m.ViewAt(3) // canceling a request does not affect other requests
		cancel()

		for from := 0; from < len(entries); from += size {
			m.results(t, entries[from:min(from+size, len(entries))]...)
		}

		for i, at := range waiting {
			view := <-at
			if view == nil {
				t.Fatalf("in batches of %d: no state at %d", size, i)
			}

			applied, err := view.Applied()
			require.NoError(t, err)
			want := i
			if i == 7 {
				want = 6
			}
			if applied.Index != want {
				t.Errorf("in batches of %d: the state for %d is at %d, want %d", size, i, applied.Index, want)
			}
			view.Release()
		}

		if lowest := m.views.lowest.Load(); lowest != 0 {
			t.Errorf("a request for %d is left, want none", lowest)
		}
	}
}

func TestViewAtAnIndexThatHasPassed(t *testing.T) {
	m := freshMachine(t)
	m.results(t, registerEntry(1), writeEntry(2, 1, 1, 0, ops(putOp("k", "v"))))
	at, cancel := m.ViewAt(1)
	m.results(t, writeEntry(3, 1, 2, 0, ops(putOp("k", "v"))))
	if view := <-at; view != nil {
		t.Error("received a view of an index that had passed")
		view.Release()
	}
	cancel()
	_, cancel = m.ViewAt(4)
	m.results(t, writeEntry(4, 1, 3, 0, ops(putOp("k", "v"))))
	cancel() // releases the view, which has not been received
}
