package consensus

import "github.com/hashicorp/raft"

// raft's keys for its latest vote.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// voteStore is a stable store that writes a vote's candidate before its term.
//
// raft writes them in the opposite order (persistVote). A crash between the two writes would pair
// the new term with the previous candidate. raft would then grant that candidate's request as a
// duplicate, without checking that its log is up to date.
//
// In voteStore's order, a crash pairs the new candidate with an earlier term. That is harmless,
// because raft has already stored its current term, and refuses requests of earlier terms.
type voteStore struct {
	raft.StableStore
	voteTerm uint64 // written with the next candidate; only raft's main goroutine votes
}

// SetUint64 implements raft.StableStore.
func (s *voteStore) SetUint64(key []byte, value uint64) error {
	if string(key) == keyVoteTerm {
		s.voteTerm = value
		return nil
	}
	return s.StableStore.SetUint64(key, value)
}

// Set implements raft.StableStore.
func (s *voteStore) Set(key, value []byte) error {
	err := s.StableStore.Set(key, value)
	if err != nil || string(key) != keyVoteCandidate {
		return err
	}
	return s.StableStore.SetUint64([]byte(keyVoteTerm), s.voteTerm)
}
