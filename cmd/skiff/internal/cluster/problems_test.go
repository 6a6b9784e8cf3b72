package cluster

import (
	"slices"
	"testing"

	"github.com/skiffdb/skiff"
)

// A repair is promised only if there is another member to copy from.
func TestRemedyForDamagedState(t *testing.T) {
	for members, want := range map[int]string{
		1: "a: its state is damaged, and no other member has a copy; keep the directory, and restore a backup: bad block",
		3: "a: its state is damaged, and a restart repairs it from another member: bad block",
	} {
		s := &skiff.Stats{Address: "a", Damage: "bad block", Peers: make([]skiff.Member, members)}
		if got := diskProblems(s); !slices.Equal(got, []string{want}) {
			t.Errorf("%d members: got %q, want %q", members, got, want)
		}
	}
}
