package raftlog

import "github.com/hashicorp/raft"

// First returns the position of the first entry, or zero if there is none or it cannot be read.
//
// That entry may be uncommitted, but it was appended to committed entries: only those are compacted.
// So in every log that has the same entry, all earlier entries are committed (the Log Matching
// Property, section 5.3 of the Raft paper).
func (l *Log) First() Position {
	var entry raft.Log
	index, err := l.FirstIndex()
	if err != nil || index == 0 || l.GetLog(index, &entry) != nil {
		return Position{}
	}
	return Position{index, entry.Term}
}

// TermsAfter returns the terms of up to limit entries that directly follow index. The list ends with
// the first entry for the state machine, or before the first one that cannot be read.
func (l *Log) TermsAfter(index uint64, limit int) (terms []uint64) {
	defer l.lockTruncation()() // otherwise the list could mix the logs of two leaders

	for next := index + 1; len(terms) < limit; next++ {
		var entry raft.Log
		if l.GetLog(next, &entry) != nil {
			break
		}
		terms = append(terms, entry.Term)
		if IsForState(&entry) {
			break
		}
	}
	return terms
}
