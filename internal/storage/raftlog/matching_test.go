package raftlog

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// If a log that conflicts with its snapshot were compacted, its first entry would vouch for
// uncommitted ones.
func TestOnlyCommittedEntriesAreCompacted(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot, wantFirst Position
	}{
		"the log matches":   {snapshot: Position{10, 2}, wantFirst: Position{10, 2}},
		"the log conflicts": {snapshot: Position{10, 3}, wantFirst: Position{5, 2}},
	} {
		l := openKind(t, t.TempDir(), WAL)
		l.retained.policy = Retention{Entries: 1}
		logtest.Fill(t, l, span{5, 12, 2})
		require.NoError(t, l.ReconcileSnapshot(c.snapshot, true /* raftRunning */))

		require.NoError(t, l.DeleteRange(5, 9))
		l.retained.extendBacklog(9)
		l.trimStep()

		if first := l.First(); first != c.wantFirst {
			t.Errorf("%s: the first entry is %v, want %v", name, first, c.wantFirst)
		}
	}
}

func TestTermsAfterEndWithAnEntryForTheState(t *testing.T) {
	l := openKind(t, t.TempDir(), WAL)
	types := []raft.LogType{raft.LogNoop, raft.LogBarrier, raft.LogCommand, raft.LogConfiguration, raft.LogNoop}
	for i, kind := range types {
		require.NoError(t, l.StoreLog(&raft.Log{Index: uint64(5 + i), Term: uint64(15 + i), Type: kind}))
	}

	for name, c := range map[string]struct {
		index uint64
		limit int
		want  []uint64
	}{
		"a command":       {index: 4, limit: 9, want: []uint64{15, 16, 17}},
		"a configuration": {index: 7, limit: 9, want: []uint64{18}},
		"the log's end":   {index: 8, limit: 9, want: []uint64{19}},
		"the limit":       {index: 4, limit: 1, want: []uint64{15}},
		"a gap":           {index: 3, limit: 9},
	} {
		if got := l.TermsAfter(c.index, c.limit); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
