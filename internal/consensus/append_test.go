package consensus

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// An AppendEntries carries a limited number of bytes, but always at least one entry.
func TestRequestSizeIsLimited(t *testing.T) {
	for _, test := range []struct{ entries, size, want int }{
		{3, 10, 3},
		{1, 2 * maxAppendBytes, 1},
		{2, 2 * maxAppendBytes, 1},
		{9, maxAppendBytes / 4, 4},
	} {
		r := new(raft.AppendEntriesRequest)
		for range test.entries {
			r.Entries = append(r.Entries, &raft.Log{Data: make([]byte, test.size)})
		}
		trimEntries(r, maxAppendBytes)
		if len(r.Entries) != test.want {
			t.Errorf("%d entries of %d bytes: %d are sent, want %d", test.entries, test.size, len(r.Entries), test.want)
		}
	}
}

// Each part names the entry before it, so that the follower can check it against its log.
func TestSplitRequest(t *testing.T) {
	type part struct{ prevIndex, prevTerm, entries uint64 }
	for name, test := range map[string]struct {
		sizes []int
		want  []part
	}{
		"no entries":    {nil, []part{{10, 1, 0}}},
		"small entries": {[]int{1, 1, 1}, []part{{10, 1, 3}}},
		"mixed sizes": {
			[]int{1, 1, 2 * maxAppendBytes, 1, maxAppendBytes - 1, 1},
			[]part{{10, 1, 2}, {12, 3, 1}, {13, 4, 2}, {15, 6, 1}},
		},
	} {
		r := &raft.AppendEntriesRequest{Term: 9, PrevLogEntry: 10, PrevLogTerm: 1, LeaderCommitIndex: 8}
		for i, size := range test.sizes {
			r.Entries = append(r.Entries, &raft.Log{Index: uint64(11 + i), Term: uint64(2 + i), Data: make([]byte, size)})
		}
		var got []part
		var entries []*raft.Log
		for _, p := range splitRequest(r) {
			got, entries = append(got, part{p.PrevLogEntry, p.PrevLogTerm, uint64(len(p.Entries))}), append(entries, p.Entries...)
			if p.Term != r.Term || p.LeaderCommitIndex != r.LeaderCommitIndex {
				t.Errorf("%s: got term %d and commit index %d, want those of the request", name, p.Term, p.LeaderCommitIndex)
			}
		}
		if !slices.Equal(got, test.want) || !slices.Equal(entries, r.Entries) {
			t.Errorf("%s: got %v, want %v with all entries in order", name, got, test.want)
		}
	}
}

func TestWhichPartMayFollow(t *testing.T) {
	// part returns a request with the entries from first to last. The commit index is 20.
	part := func(first, last uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{
			PrevLogEntry:      first - 1,
			Entries:           make([]*raft.Log, last+1-first),
			LeaderCommitIndex: 20,
		}
	}

	for name, test := range map[string]struct {
		accepted, next *raft.AppendEntriesRequest
		want           bool
	}{
		"committed":             {accepted: part(11, 14), next: part(15, 20), want: true},
		"not committed":         {accepted: part(11, 14), next: part(15, 21), want: false},
		"the follower is ahead": {accepted: part(18, 18), next: part(15, 16), want: false},
	} {
		if got := mayFollow(test.accepted, test.next); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
