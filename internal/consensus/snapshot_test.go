package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

type recordedHold struct {
	index               uint64
	redundant, released bool
}

func (h *recordedHold) Advance(index uint64) { h.index = index }
func (h *recordedHold) IsRedundant() bool    { return h.redundant }
func (h *recordedHold) Release()             { h.released = true }

func TestHoldLastsUntilTheFollowerHasCaughtUp(t *testing.T) {
	const maxEntries = 8
	for name, test := range map[string]struct {
		entries      int // after index 100
		commit       uint64
		isRedundant  bool
		wantReleased bool
	}{
		"at the commit index":        {entries: 3, commit: 103, isRedundant: true, wantReleased: true},
		"an idle leader":             {entries: 0, commit: 100, isRedundant: true, wantReleased: true},
		"behind the commit index":    {entries: 3, commit: 104, isRedundant: true},
		"more entries may follow":    {entries: maxEntries, commit: 103, isRedundant: true},
		"much was written meanwhile": {entries: 3, commit: 103, isRedundant: false},
	} {
		hold := &recordedHold{redundant: test.isRedundant}
		transport := &Transport{catchUps: map[raft.ServerID]Hold{"b": hold}}
		transport.config.MaxAppendEntries = maxEntries

		transport.trackCatchUp("b", &raft.AppendEntriesRequest{
			PrevLogEntry:      100,
			Entries:           make([]*raft.Log, test.entries),
			LeaderCommitIndex: test.commit,
		})

		if wantIndex := uint64(100 + test.entries); hold.index != wantIndex || hold.released != test.wantReleased {
			t.Errorf("%s: got %+v, want index %d and released: %v", name, *hold, wantIndex, test.wantReleased)
		}
	}
}
