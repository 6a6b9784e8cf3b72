package raftlog

import (
	"context"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// openWithFollowers opens a log whose policy keeps one entry, and 160 bytes for a hold. One step of
// a compaction deletes one file. An empty kind is in memory.
func openWithFollowers(t *testing.T, dir string, kind Kind, followers func() Followers) *Log {
	t.Helper()
	stores := MemoryStores()
	if kind != "" {
		var err error
		stores, err = OpenDir(dir, kind)
		require.NoError(t, err)
	}
	stores.Close = sync.OnceValue(stores.Close)
	l, err := Open(func() (*Stores, error) { return stores, nil }, Config{
		Retention: Retention{Entries: 1, Bytes: 10, Grown: 1, HoldTimeout: time.Hour, Followers: followers},
		Failed:    func(err error) { t.Errorf("failure: %v", err) },
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func noFollowers() Followers { return Followers{} }

// appendEntries stores entries of term 1, each with size bytes.
func appendEntries(t *testing.T, l raft.LogStore, first, last uint64, size int) {
	t.Helper()
	for index := first; index <= last; index++ {
		require.NoError(t, l.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, size)}))
	}
}

func wantFirst(t *testing.T, l raft.LogStore, want uint64) {
	t.Helper()
	if first, err := l.FirstIndex(); err != nil || first != want {
		t.Errorf("the log starts at %d, %v; want %d", first, err, want)
	}
}

// The log has the entries 10 to 100, of 10 bytes each, and a snapshot at 99.
func TestBacklogForFollowers(t *testing.T) {
	const fiftyEntries, all = 50 * minReplaySize, math.MaxInt64
	for _, test := range []struct {
		name       string
		followers  Followers
		holds      []uint64
		wantFirst  uint64
		wantBroken int
	}{
		{name: "in sync", followers: Followers{Matches: []uint64{100, 100}, MaxBytes: all}, wantFirst: 100},
		{name: "one lags", followers: Followers{Matches: []uint64{100, 50}, MaxBytes: fiftyEntries}, wantFirst: 50},
		{name: "another lags too far", followers: Followers{Matches: []uint64{49, 60}, MaxBytes: fiftyEntries}, wantFirst: 60},
		{name: "its entries are gone", followers: Followers{Matches: []uint64{5}, MaxBytes: all}, wantFirst: 100},
		{name: "down since an earlier term", followers: Followers{Term: 2, Matches: []uint64{0}, MaxBytes: all}, wantFirst: 10},
		{name: "the earlier terms are gone", followers: Followers{Term: 1, Matches: []uint64{0}, MaxBytes: all}, wantFirst: 100},
		{name: "a long transfer", followers: Followers{MaxBytes: fiftyEntries}, holds: []uint64{60}, wantFirst: 60},
		{name: "too long a transfer", followers: Followers{MaxBytes: fiftyEntries}, holds: []uint64{40}, wantFirst: 100, wantBroken: 1},
		{name: "no space, a long and a short transfer", holds: []uint64{60, 90}, wantFirst: 90, wantBroken: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := openWithFollowers(t, "", "", func() Followers { return test.followers })
			appendEntries(t, l, 10, 100, 10)
			broken := 0
			for _, index := range test.holds {
				l.Hold(index).OnBroken(func() { broken++ })
			}
			require.NoError(t, l.DeleteRange(10, 99))
			l.Trim(t.Context())
			wantFirst(t, l, test.wantFirst)
			if broken != test.wantBroken {
				t.Errorf("%d holds were reported as broken, want %d", broken, test.wantBroken)
			}
		})
	}
}

func TestBacklogDoesNotStayInMemory(t *testing.T) {
	l := openWithFollowers(t, t.TempDir(), WAL, func() Followers { return Followers{Matches: []uint64{1}, MaxBytes: 1 << 30} })
	appendEntries(t, l, 1, 4, 10)
	entry := &raft.Log{Index: 5, Term: 1, Data: make([]byte, 1<<10)}
	inMemory := weak.Make(entry)
	require.NoError(t, l.StoreLog(entry))
	appendEntries(t, l, 6, 10, 10)

	require.NoError(t, l.DeleteRange(1, 9))
	runtime.GC()

	wantFirst(t, l, 1)
	if inMemory.Value() != nil {
		t.Error("an entry of the backlog is still in memory after a compaction")
	}
}

func TestHoldAdvancesWithItsFollower(t *testing.T) {
	l := openWithFollowers(t, "", "", noFollowers)
	appendEntries(t, l, 1, 100, 10)
	l.Hold(5).Advance(90)
	require.NoError(t, l.DeleteRange(1, 99))
	wantFirst(t, l, 90)
}

// In a rolling restart without writes, the next member stops at the last entry from before the
// leader's own restart.
func TestBacklogAfterARestart(t *testing.T) {
	for kind, want := range map[Kind]uint64{WAL: 10, Bolt: 20} {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			l := openWithFollowers(t, dir, kind, noFollowers)
			appendEntries(t, l, 1, 10, 10)
			require.NoError(t, l.Close())
			l = openWithFollowers(t, dir, kind, func() Followers { return Followers{Term: 2, Matches: []uint64{0}, MaxBytes: 1 << 30} })
			appendEntries(t, l, 11, 20, 10)
			require.NoError(t, l.DeleteRange(1, 19))
			wantFirst(t, l, want)
		})
	}
}

// The segments have 1, 2, 4 and 8 MiB, so they start at the entries 1, 2, 4 and 8.
func TestLongLogGoesInSteps(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l := openWithFollowers(t, dir, WAL, noFollowers)
	appendEntries(t, l, 1, 12, 1<<20)
	require.NoError(t, l.DeleteRange(1, 10))
	wantFirst(t, l, 2)
	require.NoError(t, l.Close())

	cancelDuringStep := func() Followers {
		cancel()
		return Followers{}
	}
	l = openWithFollowers(t, dir, WAL, cancelDuringStep)
	require.NoError(t, l.ReconcileSnapshot(Position{Index: 10, Term: 1}, false /* raftRunning */))
	wantFirst(t, l, 2)
	l.Trim(ctx)
	wantFirst(t, l, 4)
	l.Trim(t.Context())
	wantFirst(t, l, 10)
}

func TestCompactionThatWaitsForATruncationKeepsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openWithFollowers(t, "", "", noFollowers)
		appendEntries(t, l, 1, 10, 10)
		unlock := l.lockTruncation()
		compacted := make(chan error)
		go func() { compacted <- l.DeleteRange(1, 8) }()
		synctest.Wait()
		require.NoError(t, l.retained.DeleteRange(9, 10))
		unlock()
		require.NoError(t, <-compacted)
		wantFirst(t, l, 8)
	})
}

func TestTrimBesideRaft(t *testing.T) {
	testmode.OnlyFull(t)
	var match atomic.Uint64
	l := openWithFollowers(t, t.TempDir(), WAL, func() Followers {
		return Followers{Term: 2, Matches: []uint64{match.Load()}, MaxBytes: 1 << 30}
	})
	var trimmers sync.WaitGroup
	defer trimmers.Wait()
	for snapshot := uint64(4); snapshot <= 100; snapshot += 4 {
		appendEntries(t, l.raft, snapshot-3, snapshot+2, 10)
		match.Store(snapshot - 3)
		trimmers.Go(func() { l.Trim(t.Context()) })
		require.NoError(t, l.raft.DeleteRange(1, snapshot)) // raft's first index may be outdated
		require.NoError(t, l.raft.DeleteRange(snapshot+1, snapshot+2))
		wantFirst(t, l, snapshot-3)
	}
}

// A log with a backlog has all entries of a log without one. It keeps what a follower lacks, and
// Trim removes everything else.
func TestBacklogOnlyPostponesRemovals(t *testing.T) {
	const size, maxLag = 2 * minReplaySize, 8
	rapid.Check(t, func(r *rapid.T) {
		match, snapshot, end := uint64(1), uint64(1), uint64(1)
		plain := openWithFollowers(t, "", "", nil)
		long := openWithFollowers(t, "", "", func() Followers {
			return Followers{Matches: []uint64{match}, MaxBytes: maxLag * (size + entryOverhead)}
		})

		onBoth := func(change func(*Log)) {
			change(plain)
			change(long)
		}
		firstOf := func(l *Log) uint64 {
			first, err := l.FirstIndex()
			require.NoError(r, err)
			return first
		}
		checkRemoval := func(remove func()) {
			isKept := match >= firstOf(long) && end-match <= maxLag
			remove()
			want := firstOf(plain)
			if isKept {
				want = min(want, match)
			}
			if got := firstOf(long); got != want {
				r.Fatalf("the log starts at %d, want %d", got, want)
			}
		}

		onBoth(func(l *Log) { appendEntries(t, l, 1, 1, size) })
		r.Repeat(map[string]func(*rapid.T){
			"append": func(*rapid.T) {
				onBoth(func(l *Log) { appendEntries(t, l, end+1, end+3, size) })
				end += 3
			},
			"conflict": func(*rapid.T) {
				if end > max(snapshot, match) {
					onBoth(func(l *Log) { require.NoError(r, l.DeleteRange(end, end)) })
					end--
				}
			},
			"replicate": func(r *rapid.T) { match = rapid.Uint64Range(match, end).Draw(r, "match") },
			"snapshot": func(r *rapid.T) {
				snapshot = rapid.Uint64Range(snapshot, end).Draw(r, "snapshot")
				checkRemoval(func() { onBoth(func(l *Log) { require.NoError(r, l.DeleteRange(1, snapshot-1)) }) })
			},
			"trim": func(*rapid.T) { checkRemoval(func() { long.Trim(t.Context()) }) },
		})
	})
}
