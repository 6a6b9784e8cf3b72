package raftlog

import (
	"math"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// storeSizes stores entries of the given sizes, from index 1 on.
func storeSizes(t *testing.T, l raft.LogStore, sizes ...int) {
	t.Helper()
	for i, size := range sizes {
		require.NoError(t, l.StoreLog(&raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, size)}))
	}
}

// This test checks which entries of a 10-entry log are kept when raft compacts it up to a snapshot
// at index 8.
func TestTrailingLogs(t *testing.T) {
	tens := []int{10, 10, 10, 10, 10, 10, 10, 10, 10, 10}
	for _, test := range []struct {
		name    string
		policy  Retention
		sizes   []int
		reopen  bool   // reopen the log, so that sizes must be read from the store
		hold    uint64 // index of a hold; 0 for no hold
		wasted  time.Duration
		first   uint64
		release bool
	}{
		{name: "a number of entries", policy: Retention{Entries: 5, Bytes: 1000}, sizes: tens, first: 6},
		{name: "just one", policy: Retention{Entries: 1, Bytes: 1000}, sizes: tens, first: 9}, // 9 and 10 are not in the snapshot
		{name: "more than there are", policy: Retention{Entries: 50, Bytes: 1000}, sizes: tens, first: 1},
		{name: "a size limit", policy: Retention{Entries: 50, Bytes: 40}, sizes: tens, first: 7},
		{name: "a size limit, after a reopen", policy: Retention{Entries: 50, Bytes: 40}, sizes: tens, reopen: true, first: 7},
		{name: "one byte too many", policy: Retention{Entries: 50, Bytes: 39}, sizes: tens, first: 8},
		{
			name:   "a large entry among them",
			policy: Retention{Entries: 50, Bytes: 60},
			sizes:  []int{1, 1, 1, 1, 1, 50, 10, 1, 1, 1},
			first:  7,
		},
		{
			name:   "the last one, however large",
			policy: Retention{Entries: 50, Bytes: 60},
			sizes:  []int{1, 1, 1, 1, 1, 1, 1, 1, 1, 500},
			first:  9,
		},
		{name: "held entries", policy: Retention{Entries: 1, Bytes: 10}, sizes: tens, hold: 3, first: 3},
		{name: "held entries, after a reopen", policy: Retention{Entries: 1, Bytes: 10}, sizes: tens, reopen: true, hold: 3, first: 3},
		{name: "a released hold", policy: Retention{Entries: 1, Bytes: 10}, sizes: tens, hold: 3, release: true, first: 9},
		{name: "an expired hold", policy: Retention{Entries: 1, Bytes: 10}, sizes: tens, hold: 3, wasted: 3 * time.Minute, first: 9},
		{name: "a hold above the size limit", policy: Retention{Entries: 1, Bytes: 2}, sizes: tens, hold: 3, first: 9},
		{name: "young entries", policy: Retention{Entries: 1, Time: 6 * time.Minute, Bytes: 1000}, sizes: tens, first: 5},
		{
			name:   "young entries, after a reopen",
			policy: Retention{Entries: 1, Time: 6 * time.Minute, Bytes: 1000},
			sizes:  tens,
			reopen: true,
			first:  1,
		},
		{name: "young entries above the size limit", policy: Retention{Entries: 1, Time: time.Hour, Bytes: 40}, sizes: tens, first: 7},
		{name: "a hold on entries that are kept anyway", policy: Retention{Entries: 5, Bytes: 1000}, sizes: tens, hold: 9, first: 6},
	} {
		t.Run(test.name, func(t *testing.T) {
			store := raft.NewInmemStore()
			test.policy.HoldTimeout = 2 * time.Minute
			l := newRetainedLog(store, test.policy)
			storeSizes(t, l, test.sizes...)
			for i := range l.entries { // as if a minute had passed between them
				l.entries[i].appendedAt = time.Duration(i+1) * time.Minute
			}
			l.opened = l.opened.Add(-time.Duration(len(l.entries))*time.Minute - time.Second)

			if test.reopen {
				l = newRetainedLog(store, test.policy)
			}
			if test.hold > 0 {
				h := l.hold(test.hold)
				h.used = h.used.Add(-test.wasted)
				if test.release {
					h.Release()
				}
			}

			require.NoError(t, l.DeleteRange(1, 8))
			first, err := l.FirstIndex()
			require.NoError(t, err)
			if first != test.first {
				t.Errorf("the log begins at %d, want %d", first, test.first)
			}
		})
	}
}

func TestHoldIsRedundantWithinHalfOfThePolicy(t *testing.T) {
	for name, test := range map[string]struct {
		sizes []int // of the entries after the hold
		want  bool
	}{
		"no entries":       {sizes: nil, want: true},
		"half of both":     {sizes: []int{25, 25}, want: true},
		"too many entries": {sizes: []int{1, 1, 1}, want: false},
		"too many bytes":   {sizes: []int{51}, want: false},
	} {
		l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 4, Bytes: 100, HoldTimeout: time.Minute})
		storeSizes(t, l, append([]int{1000}, test.sizes...)...)

		if got := l.hold(1).IsRedundant(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// A node sends a snapshot, and then receives a snapshot itself, which replaces its log. The hold
// for the first transfer then no longer protects later entries.
func TestHoldMovesWithLog(t *testing.T) {
	l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 1, Bytes: 1000, HoldTimeout: time.Minute})
	storeSizes(t, l, 10, 10, 10)
	h := l.hold(2)
	require.NoError(t, l.DeleteRange(1, 3))
	for index := uint64(20); index <= 30; index++ {
		require.NoError(t, l.StoreLog(&raft.Log{Index: index, Term: 2, Data: []byte("x")}))
	}
	require.NoError(t, l.DeleteRange(20, 29))
	if first, err := l.FirstIndex(); err != nil || first != 30 {
		t.Errorf("the log begins at %d, %v, want 30", first, err)
	}
	h.Release()
}

// If the snapshot's last entry is just before the log's first entry, the receiver needs the whole
// log. So does a new member, whose applied index is 0.
func TestHoldJustBeforeLog(t *testing.T) {
	for _, holdIndex := range []uint64{100, 0} {
		l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 1, Bytes: 1000, HoldTimeout: time.Minute})
		for index := holdIndex + 1; index <= holdIndex+10; index++ {
			require.NoError(t, l.StoreLog(&raft.Log{Index: index, Term: 2, Data: []byte("x")}))
		}
		h := l.hold(holdIndex)
		require.NoError(t, l.DeleteRange(holdIndex+1, holdIndex+9))
		if first, err := l.FirstIndex(); err != nil || first != holdIndex+1 {
			t.Errorf("with a hold at %d, the log begins at %d, %v, want %d", holdIndex, first, err, holdIndex+1)
		}
		h.Release()
	}
}

// A range that reaches the end of the log is removed in full, despite policy and holds: its entries
// conflict with the leader's, or a snapshot has replaced them.
func TestTruncationOfConflictingEntries(t *testing.T) {
	l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 50, Bytes: 1000, Grown: 1000, HoldTimeout: time.Minute})
	storeSizes(t, l, 10, 10, 10, 10, 10)
	l.hold(1)
	require.NoError(t, l.DeleteRange(4, 5))
	if last, err := l.LastIndex(); err != nil || last != 3 {
		t.Errorf("the log ends at %d, %v, want 3", last, err)
	}
	require.NoError(t, l.DeleteRange(1, 3))
	if last, err := l.LastIndex(); err != nil || last != 0 {
		t.Errorf("the log ends at %d, %v, want 0", last, err)
	}
}

// A snapshot is due each time the log has grown by a number of bytes.
func TestSnapshotIsDueByBytes(t *testing.T) {
	l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 1, Bytes: 1, Grown: 100})
	due := func() bool {
		select {
		case <-l.due:
			return true
		default:
			return false
		}
	}
	for i, want := range []bool{false, true, false, true, true} {
		size := []int{99, 1, 99, 1, 1000}[i]
		require.NoError(t, l.StoreLog(&raft.Log{Index: uint64(i + 1), Data: make([]byte, size)}))
		if got := due(); got != want {
			t.Errorf("after entry %d: due %v, want %v", i, got, want)
		}
	}
}

// After any operations, retainedLog has removed no more than requested and no held entry, and knows
// the correct sizes.
func TestRetainingLogModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store := raft.NewInmemStore()
		l := newRetainedLog(store, Retention{Entries: 4, Bytes: 30, Grown: 50, HoldTimeout: time.Minute})
		next, term := uint64(1), uint64(1)
		t.Repeat(map[string]func(*rapid.T){
			"store": func(t *rapid.T) {
				var logs []*raft.Log
				for range rapid.IntRange(1, 5).Draw(t, "n") {
					logs = append(logs, &raft.Log{Index: next, Term: term, Data: make([]byte, rapid.IntRange(0, 20).Draw(t, "size"))})
					next++
				}
				require.NoError(t, l.StoreLogs(logs))
			},
			"compact": func(t *rapid.T) {
				first, _ := l.FirstIndex()
				if first == 0 || next-first < 2 {
					return
				}
				holdIndex := rapid.Uint64Range(first-1, next).Draw(t, "held")
				h := l.hold(holdIndex)
				defer h.Release()
				last := first + rapid.Uint64Range(0, next-2-first).Draw(t, "last")
				require.NoError(t, l.DeleteRange(first, last))
				switch now, _ := l.FirstIndex(); {
				case now < first || now > last+1:
					t.Fatalf("asked to remove from %d to %d, and it begins at %d", first, last, now)
				case now > max(holdIndex, first) && next-now > 4:
					t.Fatalf("held from %d, and it begins at %d", holdIndex, now)
				}
			},
			"conflict": func(t *rapid.T) {
				first, _ := l.FirstIndex()
				if first == 0 {
					return
				}
				from := first + rapid.Uint64Range(0, next-1-first).Draw(t, "from")
				require.NoError(t, l.DeleteRange(from, next-1))
				next, term = from, term+1
			},
			"reopen": func(*rapid.T) { l = newRetainedLog(store, l.policy) },
			"": func(t *rapid.T) {
				first, _ := l.FirstIndex()
				last, _ := l.LastIndex()
				if first > 0 && last != next-1 {
					t.Fatalf("the log ends at %d, want %d", last, next-1)
				}
				for i := first; first > 0 && i <= last; i++ {
					var entry raft.Log
					require.NoError(t, store.GetLog(i, &entry))
					if known, err := l.infoAt(i); err != nil || known.size != len(entry.Data) {
						t.Fatalf("entry %d is %+v, %v, want %d bytes", i, known, err, len(entry.Data))
					}
				}
			},
		})
	})
}

// A partitioned leader has a snapshot at index 6, and uncommitted entries after it. Shedding keeps
// entry 6, so that a new leader can replace those entries without a snapshot transfer.
func TestSheddingKeepsTheSnapshotsEntry(t *testing.T) {
	l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 50, Bytes: 1000})
	storeSizes(t, l, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10)
	l.setShedUpTo(9)
	require.NoError(t, l.DeleteRange(1, 6))
	if first, err := l.FirstIndex(); err != nil || first != 6 {
		t.Errorf("the log begins at %d, %v, want 6, the snapshot's entry", first, err)
	}
}

func TestHoldWithoutALimitOfBytes(t *testing.T) {
	l := newRetainedLog(raft.NewInmemStore(), Retention{Entries: 1, Bytes: math.MaxInt64, HoldTimeout: time.Hour})
	for index := uint64(1); index <= 10; index++ {
		require.NoError(t, l.StoreLog(&raft.Log{Index: index, Data: []byte("entry")}))
	}
	l.hold(5)
	require.NoError(t, l.DeleteRange(1, 9))
	if first, _ := l.FirstIndex(); first != 5 {
		t.Errorf("the log starts at %d, want the held entry 5", first)
	}
}
