package snapshot

import (
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// A copy counts for the sender's no-ops only if the receiver's first entry proves them committed.
func TestCopySkipsOnlyCommittedNoOps(t *testing.T) {
	marker := storage.Marker{Index: 10, Term: 2}
	next := []uint64{3, 4, 5} // of the entries 11 to 13
	for name, c := range map[string]struct {
		terms []uint64
		first raftlog.Position
		want  storage.Position
	}{
		"an empty log":           {next, raftlog.Position{}, marker.Position},
		"no gap":                 {next, raftlog.Position{Index: 11, Term: 3}, marker.Position},
		"a gap of one no-op":     {next, raftlog.Position{Index: 12, Term: 4}, storage.Position{Index: 11, Term: 3}},
		"a gap of two no-ops":    {next, raftlog.Position{Index: 13, Term: 5}, storage.Position{Index: 12, Term: 4}},
		"another leader's entry": {next, raftlog.Position{Index: 13, Term: 6}, marker.Position},
		"a gap after the no-ops": {next, raftlog.Position{Index: 14, Term: 5}, marker.Position},
		"no later entries":       {nil, raftlog.Position{Index: 12, Term: 4}, marker.Position},
	} {
		if got := (head{Marker: marker, NextTerms: c.terms}).positionBefore(c.first); got != c.want {
			t.Errorf("%s: the copy is at %v, want %v", name, got, c.want)
		}
	}
}
