package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

// A node whose log is ahead of its term could not start again.
func TestEntriesOfLaterTermAreRefused(t *testing.T) {
	for entry, ok := range map[uint64]bool{2: true, 3: true, 4: false} {
		err := CheckRequest(&raft.AppendEntriesRequest{
			Term:         3,
			PrevLogEntry: 9,
			Entries:      []*raft.Log{{Index: 10, Term: entry, Type: raft.LogNoop}},
		})
		if (err == nil) != ok {
			t.Errorf("an entry of term %d in term 3: %v, want accepted: %t", entry, err, ok)
		}
	}
}
