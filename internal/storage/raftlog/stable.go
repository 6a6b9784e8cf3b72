package raftlog

import (
	"errors"

	"github.com/hashicorp/raft"
)

// raft's keys in the stable store.
var (
	keyCurrentTerm       = []byte("CurrentTerm")
	keyLastVoteTerm      = []byte("LastVoteTerm")
	keyLastVoteCandidate = []byte("LastVoteCand")
)

// Term returns raft's current term, or 0 if no term was stored.
func (l *Log) Term() (uint64, error) { return storedTerm(l.stable) }

func storedTerm(stable raft.StableStore) (uint64, error) {
	term, err := stable.GetUint64(keyCurrentTerm)
	if isNotFound(err) {
		return 0, nil
	}
	return term, err
}

// isNotFound reports whether a stable store has no value for a key. Like raft, it compares the
// error's text.
func isNotFound(err error) bool { return err != nil && err.Error() == "not found" }

// SetTerm stores raft's current term. Raft must not be running.
func (l *Log) SetTerm(term uint64) error { return l.stable.SetUint64(keyCurrentTerm, term) }

// Vote returns the term and the candidate of this node's latest vote. The term is 0 if the node has
// never voted.
func (l *Log) Vote() (term uint64, candidate []byte, err error) {
	term, err = l.stable.GetUint64(keyLastVoteTerm)
	if isNotFound(err) {
		return 0, nil, nil
	}
	candidate, errCandidate := l.stable.Get(keyLastVoteCandidate)
	if isNotFound(errCandidate) {
		// A term without a candidate is from a crash between the two writes of the first vote. The
		// node replies only after both, so no vote was cast.
		return 0, nil, err
	}
	return term, candidate, errors.Join(err, errCandidate)
}

// SetVote stores a vote. Raft must not be running.
func (l *Log) SetVote(term uint64, candidate []byte) error {
	return errors.Join(l.stable.SetUint64(keyLastVoteTerm, term), l.stable.Set(keyLastVoteCandidate, candidate))
}

// Note returns the value that SetNote stored under a key, or nil.
func (l *Log) Note(key []byte) ([]byte, error) {
	value, err := l.stable.Get(key)
	if isNotFound(err) {
		return nil, nil
	}
	return value, err
}

// SetNote stores a value in the stable store that belongs to Skiff and not to raft, such as the
// rollback detector's record of its peers. It may be called while raft is running.
func (l *Log) SetNote(key, value []byte) error { return l.stable.Set(key, value) }
