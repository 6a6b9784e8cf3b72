package consensus

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// orderedVotes fails the test if a vote's term is stored before any candidate.
type orderedVotes struct {
	raft.StableStore
	t *testing.T
}

// Set also receives numbers, to which the log has added a checksum.
func (s orderedVotes) Set(key, value []byte) error {
	if _, err := s.Get([]byte("LastVoteCand")); err != nil && string(key) == "LastVoteTerm" {
		s.t.Error("the vote's term is stored before its candidate")
	}
	return s.StableStore.Set(key, value)
}

func TestVoteIsStoredCandidateFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := logOver(t, raft.NewInmemStore(), orderedVotes{raft.NewInmemStore(), t})
		r, _ := startAloneOn(t, log)
		if term, candidate, err := log.Vote(); err != nil || term != r.CurrentTerm() || string(candidate) != "a" {
			t.Errorf("in term %d, the vote is for %q in term %d: %v; want a vote for a in the current term",
				r.CurrentTerm(), candidate, term, err)
		}
	})
}
