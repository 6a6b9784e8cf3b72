package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

type span = logtest.Span

// Before raft starts, and after each snapshot installation, the log contains the snapshot's last
// entry or starts right after it.
func TestReconcileSnapshotAlignsLog(t *testing.T) {
	at := Position{Index: 10, Term: 3}
	for _, test := range []struct {
		name string
		log  []span
		// The log after ReconcileSnapshot, on a stopped node and on a running node. On a running
		// node, raft removes a conflict later.
		stopped, running []span
	}{
		{"empty", nil, nil, nil},
		{"ends before", []span{{1, 7, 1}, {8, 9, 2}}, nil, nil},
		{"ends at it", []span{{1, 7, 1}, {8, 10, 3}}, []span{{1, 7, 1}, {8, 10, 3}}, []span{{1, 7, 1}, {8, 10, 3}}},
		{"goes on", []span{{5, 7, 1}, {8, 12, 3}}, []span{{5, 7, 1}, {8, 12, 3}}, []span{{5, 7, 1}, {8, 12, 3}}},
		{"begins at it", []span{{10, 12, 3}}, []span{{10, 12, 3}}, []span{{10, 12, 3}}},
		{"begins right after it", []span{{11, 12, 3}}, []span{{11, 12, 3}}, []span{{11, 12, 3}}},
		{"has another entry there, the last one", []span{{5, 10, 2}}, nil, nil},
		{"has another entry there and goes on", []span{{5, 12, 2}}, nil, []span{{5, 12, 2}}},
	} {
		for _, kind := range kinds {
			for _, running := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/running %v", test.name, kind, running), func(t *testing.T) {
					l := openKind(t, t.TempDir(), kind)
					logtest.Fill(t, l, test.log...)

					require.NoError(t, l.ReconcileSnapshot(at, running))
					want := test.stopped
					if running {
						want = test.running
					}
					if got := logtest.Spans(t, l); !slices.Equal(got, want) {
						t.Fatalf("then the log is %v, want %v", got, want)
					}

					// Simulate raft's next steps: compact the log, remove a conflict, and append
					// the entries after the snapshot.
					if first, err := l.FirstIndex(); err != nil {
						t.Fatal(err)
					} else if first > 0 && first <= at.Index {
						require.NoError(t, l.DeleteRange(first, first))
					}
					if last, err := l.LastIndex(); err != nil {
						t.Fatal(err)
					} else if last > at.Index {
						require.NoError(t, l.DeleteRange(at.Index+1, last))
					}
					logtest.Fill(t, l, span{at.Index + 1, at.Index + 3, 4})

					for i, s := range logtest.Spans(t, l) {
						if s.Last() > at.Index && s != (span{at.Index + 1, at.Index + 3, 4}) || s.Term() == 2 {
							t.Errorf("after the conflict was removed: span %d is %v, "+
								"want no entry of term 2, and only the three new entries after the snapshot",
								i, s)
						}
					}
				})
			}
		}
	}
}

// A gap between the snapshot and the start of the log is corruption, and the log must be left
// unchanged.
func TestReconcileSnapshotRejectsGap(t *testing.T) {
	for _, kind := range kinds {
		for _, running := range []bool{false, true} {
			for _, at := range []Position{{}, {Index: 10, Term: 3}} {
				l := openKind(t, t.TempDir(), kind)
				log := span{at.Index + 2, at.Index + 5, 3}
				logtest.Fill(t, l, log)
				if err := l.ReconcileSnapshot(at, running); !errors.Is(err, errs.ErrCorrupt) {
					t.Errorf("%q, state at %d, running %v: got %v, want ErrCorrupt", kind, at.Index, running, err)
				}
				if got := logtest.Spans(t, l); !slices.Equal(got, []span{log}) {
					t.Errorf("%q, state at %d, running %v: then the log is %v, want %v",
						kind, at.Index, running, got, []span{log})
				}
			}
		}
	}
}
