package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestMatchIndexRecheck(t *testing.T) {
	const peer, term = raft.ServerID("a"), 2
	var m MatchIndex
	accept := func(index uint64) func() {
		return func() { m.record(peer, &raft.AppendEntriesRequest{Term: term, PrevLogEntry: index}) }
	}
	for _, step := range []struct {
		name          string
		do            func()
		index, latest uint64
	}{
		{"a reply sets the index", accept(9), 9, 9},
		{"a late reply does not lower it", accept(8), 9, 9},
		{"Recheck hides it from Latest only", func() { m.Recheck(peer) }, 9, 0},
		{"the next reply replaces it", accept(3), 3, 3},
		{"later replies only raise it", accept(2), 3, 3},
		{"Forget deletes it", func() { m.Forget(peer) }, 0, 0},
	} {
		step.do()
		if index, latest := m.Index(peer, term), m.Latest(peer).Index; index != step.index || latest != step.latest {
			t.Errorf("%s: Index is %d and Latest %d, want %d and %d", step.name, index, latest, step.index, step.latest)
		}
	}
}
