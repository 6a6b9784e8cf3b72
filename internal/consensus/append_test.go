package consensus

import (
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
		if trimEntries(r); len(r.Entries) != test.want {
			t.Errorf("%d entries of %d bytes: %d are sent, want %d", test.entries, test.size, len(r.Entries), test.want)
		}
	}
}
