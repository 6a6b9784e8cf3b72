package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

type recordedHold struct {
	index    uint64
	released bool
}

func (h *recordedHold) Advance(index uint64) { h.index = index }
func (h *recordedHold) Release()             { h.released = true }

func TestHoldLastsUntilTheFollowerHasCaughtUp(t *testing.T) {
	const maxEntries = 8
	for name, test := range map[string]struct {
		entries int // after index 100
		commit  uint64
		want    recordedHold
	}{
		"behind the commit index": {entries: 3, commit: 104, want: recordedHold{index: 103}},
		"at the commit index":     {entries: 3, commit: 103, want: recordedHold{released: true}},
		"an idle leader":          {entries: 0, commit: 100, want: recordedHold{released: true}},
		"more entries may follow": {entries: maxEntries, commit: 103, want: recordedHold{index: 108}},
	} {
		hold := new(recordedHold)
		transport := &Transport{catchUps: map[raft.ServerID]Hold{"b": hold}}
		transport.config.MaxAppendEntries = maxEntries

		transport.trackCatchUp("b", &raft.AppendEntriesRequest{
			PrevLogEntry:      100,
			Entries:           make([]*raft.Log, test.entries),
			LeaderCommitIndex: test.commit,
		})

		if *hold != test.want {
			t.Errorf("%s: got %+v, want %+v", name, *hold, test.want)
		}
	}
}
