package disk

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// openLog opens an empty log, in memory if kind is "".
func openLog(t *testing.T, kind raftlog.Kind) *raftlog.Log {
	t.Helper()
	log, err := raftlog.Open(func() (*raftlog.Stores, error) {
		if kind == "" {
			return raftlog.MemoryStores(), nil
		}
		return raftlog.OpenDir(t.TempDir(), kind)
	}, raftlog.Config{Retention: raftlog.Retention{Entries: 1, Bytes: 1 << 30, Grown: 1 << 30}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	return log
}

// CheckContinuity accepts every condition that a crash can cause, and rejects conditions that only
// data loss can explain.
func TestContinuityOfStateAndLog(t *testing.T) {
	at := func(index, term uint64) storage.Position { return storage.Position{Index: index, Term: term} }
	for _, test := range []struct {
		name    string
		applied storage.Position
		marker  storage.Marker
		log     []logtest.Span
		ok      bool
		left    []logtest.Span // the log afterwards; nil if unchanged
	}{
		{"a new node", at(0, 0), storage.Marker{}, nil, true, nil},
		{"a log and no state", at(0, 0), storage.Marker{}, []logtest.Span{{1, 9, 1}}, true, nil},
		{"a log and a state within it", at(5, 1), storage.Marker{}, []logtest.Span{{1, 9, 1}}, true, nil},
		{"a state up to the end of the log", at(9, 1), storage.Marker{}, []logtest.Span{{1, 9, 1}}, true, nil},
		{"a marker within the log", at(7, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{1, 9, 1}}, true, nil},
		{
			"a log truncated up to the marker",
			at(7, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{6, 9, 1}}, true, nil,
		},
		{
			"a log truncated to before the marker",
			at(7, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{4, 9, 1}}, true, nil,
		},
		{
			"a marker past the last command, of a no-op",
			at(7, 1), storage.Marker{Position: at(8, 2), Applied: 7}, []logtest.Span{{1, 7, 1}, {8, 8, 2}}, true, nil,
		},
		{
			"the same, and the log truncated",
			at(7, 1), storage.Marker{Position: at(8, 2), Applied: 7}, []logtest.Span{{9, 12, 2}}, true, nil,
		},
		{"the same, and nothing left of the log", at(7, 1), storage.Marker{Position: at(8, 2), Applied: 7}, nil, true, nil},
		{"a state that was installed, without a log", at(7, 1), storage.Marker{Position: at(7, 1), Applied: 7}, nil, true, nil},
		{
			"a crash after a snapshot transfer, the log ends before",
			at(7, 1), storage.Marker{Position: at(7, 1), Applied: 7}, []logtest.Span{{1, 5, 1}}, true, []logtest.Span{},
		},
		{
			"a crash after a snapshot transfer, the log conflicts",
			at(7, 3), storage.Marker{Position: at(7, 3), Applied: 7}, []logtest.Span{{1, 9, 2}}, true, []logtest.Span{},
		},
		{
			"a crash after a snapshot transfer, the log ends there and conflicts",
			at(7, 3), storage.Marker{Position: at(7, 3), Applied: 7}, []logtest.Span{{1, 7, 2}}, true, []logtest.Span{},
		},
		{
			"a crash after a snapshot transfer with a no-op at its end",
			at(6, 3), storage.Marker{Position: at(7, 3), Applied: 6}, []logtest.Span{{1, 9, 2}}, true, []logtest.Span{},
		},

		{"a marker ahead of the state", at(4, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{1, 9, 1}}, false, nil},
		{"a marker and no state", at(0, 0), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{1, 9, 1}}, false, nil},
		{"no state, and the log begins later", at(0, 0), storage.Marker{}, []logtest.Span{{2, 9, 1}}, false, nil},
		{"the log begins after the state", at(5, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{7, 9, 1}}, false, nil},
		{"the log begins after the state, without a marker", at(5, 1), storage.Marker{}, []logtest.Span{{7, 9, 1}}, false, nil},
		{
			"the log begins after the marker, though within the state",
			at(8, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{7, 9, 1}}, false, nil,
		},
		{"the log ends before the state", at(8, 1), storage.Marker{}, []logtest.Span{{1, 7, 1}}, false, nil},
		{
			"the log ends before the state, after the marker",
			at(8, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{1, 7, 1}}, false, nil,
		},
		{"the log is gone", at(8, 1), storage.Marker{}, nil, false, nil},
		{"the log is gone, and the state past the marker", at(8, 1), storage.Marker{Position: at(5, 1), Applied: 5}, nil, false, nil},
		{
			"the log ends before the marker, and the state past it",
			at(8, 1), storage.Marker{Position: at(5, 1), Applied: 5}, []logtest.Span{{1, 4, 1}}, false, nil,
		},
		{
			"the log conflicts with the marker, and the state is past it",
			at(8, 3), storage.Marker{Position: at(7, 3), Applied: 7}, []logtest.Span{{1, 9, 2}}, false, nil,
		},
	} {
		for _, kind := range []raftlog.Kind{raftlog.Bolt, raftlog.WAL, ""} {
			t.Run(fmt.Sprintf("%s/%s", test.name, kind), func(t *testing.T) {
				store, err := storage.OpenMemory(nil)
				require.NoError(t, err)
				defer store.Close()
				if test.applied.Index > 0 {
					var b storage.Batch
					require.NoError(t, b.SetApplied(test.applied))
					require.NoError(t, store.Write(&b))
				}
				if test.marker.Index > 0 {
					require.NoError(t, store.Mark(test.marker))
				}

				l := openLog(t, kind)
				logtest.Fill(t, l, test.log...)

				err = CheckContinuity(store, l)
				if test.ok && err != nil || !test.ok && !errors.Is(err, errs.ErrCorrupt) {
					t.Errorf("CheckContinuity returned %v; want success: %t (otherwise ErrCorrupt)", err, test.ok)
				}

				want := test.log
				if test.left != nil {
					want = test.left
				}
				if got := logtest.Spans(t, l); !slices.Equal(got, want) {
					t.Errorf("then the log is %v, want %v", got, want)
				}
			})
		}
	}
}
