package raftlog

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var errBadDisk = logtest.ErrBadDisk

// A node that cannot store its vote stops. Continuing could elect two leaders in a term, and raft
// alone would panic.
func TestFailedVoteWriteTerminatesGoroutine(t *testing.T) {
	for name, set := range map[string]func(raft.StableStore) error{
		"Set":       func(s raft.StableStore) error { return s.Set([]byte("k"), nil) },
		"SetUint64": func(s raft.StableStore) error { return s.SetUint64([]byte("k"), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			var failures []error
			disk := &logtest.Stable{StableStore: raft.NewInmemStore()}
			stable := newGuardedStable(disk, func(err error) { failures = append(failures, err) })
			if err := set(stable); err != nil || len(failures) > 0 {
				t.Errorf("a healthy disk: %v, told of %v; want no errors", err, failures)
			}

			disk.Broken.Store(true)
			returned := false
			done := make(chan struct{})
			go func() {
				defer close(done)
				_ = set(stable)
				returned = true
			}()
			<-done
			if returned || len(failures) != 1 || !errors.Is(failures[0], errBadDisk) {
				t.Errorf("returned: %v, told of %v; want no return, and errBadDisk once", returned, failures)
			}
		})
	}
}

// holedLog is a log in which reading one entry returns ErrLogNotFound, or panics.
type holedLog struct {
	raft.LogStore
	hole   uint64
	panics bool
}

func (h holedLog) GetLog(index uint64, l *raft.Log) error {
	switch {
	case index == h.hole && h.panics:
		panic("page 7 is not a leaf")
	case index == h.hole:
		return raft.ErrLogNotFound
	}
	return h.LogStore.GetLog(index, l)
}

// Without guardedLog, raft would panic.
func TestGapInLog(t *testing.T) {
	for _, panics := range []bool{false, true} {
		mem := raft.NewInmemStore()
		logtest.Fill(t, mem, span{3, 9, 1})
		var failure error
		below := newBasedLog(checkedLog{holedLog{mem, 5, panics}, "raft/log.db"})
		log := &guardedLog{basedLog: below, config: Config{GoroutineExited: func(err error) { failure = err }}}
		log.running.Store(true)

		for _, index := range []uint64{2, 10} {
			if err := log.GetLog(index, new(raft.Log)); err != raft.ErrLogNotFound {
				t.Errorf("entry %d: %v, want raft's own error", index, err)
			}
		}

		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = log.GetLog(5, new(raft.Log))
			t.Error("GetLog returned instead of terminating the goroutine")
		}()
		<-ended
		wantCorrupt(t, failure, "")
	}
}

// raft flattens the error of a failed start to text. StartRaft returns an error that still matches
// ErrCorrupt.
func TestStartWithGapInLog(t *testing.T) {
	mem := raft.NewInmemStore()
	logtest.Fill(t, mem, span{3, 9, 1})
	l, err := Open(func() (*Stores, error) {
		return &Stores{
			Log:     holedLog{mem, 3, false},
			LogPath: "raft/log.db",
			Stable:  raft.NewInmemStore(),
			Close:   func() error { return nil },
		}, nil
	}, Config{})
	require.NoError(t, err)
	err = l.StartRaft(func(entries raft.LogStore, _ raft.StableStore) error {
		return errors.New(entries.GetLog(3, new(raft.Log)).Error())
	})
	wantCorrupt(t, err, "")
}

// A heartbeat that arrives while the node becomes a candidate does not decrease the term.
func TestTermNeverDecreases(t *testing.T) {
	t.Parallel()
	below := raft.NewInmemStore()
	s := newGuardedStable(below, nil)
	require.NoError(t, s.SetUint64(keyCurrentTerm, 7))
	require.NoError(t, s.SetUint64([]byte("LastVoteTerm"), 3))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = s.SetUint64(keyCurrentTerm, 6)
		t.Error("SetUint64 returned instead of terminating the goroutine")
	}()
	<-ended
	require.NoError(t, s.SetUint64(keyCurrentTerm, 8))
	if term, err := below.GetUint64(keyCurrentTerm); err != nil || term != 8 {
		t.Errorf("term %d, %v, want 8", term, err)
	}
}

// The node's own calls return errors normally. Only raft's goroutines are terminated.
func TestErrorsReachTheNode(t *testing.T) {
	disk := &logtest.Stable{StableStore: raft.NewInmemStore()}
	disk.Broken.Store(true)
	l, err := Open(func() (*Stores, error) {
		return &Stores{
			Log:        panickingLog{},
			LogPath:    "raft/log.db",
			Stable:     disk,
			StablePath: "raft/stable.db",
			Close:      func() error { return nil },
		}, nil
	}, Config{Failed: func(err error) { t.Errorf("failure: %v", err) }})
	require.NoError(t, err)
	for what, err := range map[string]error{
		"SetTerm": l.SetTerm(1), "SetVote": l.SetVote(1, nil), "SetNote": l.SetNote([]byte("k"), nil),
	} {
		if !errors.Is(err, errBadDisk) {
			t.Errorf("%s: %v, want the disk's error", what, err)
		}
	}
	_, err = l.LastIndex()
	wantCorrupt(t, err, "raft/log.db")
}

// raft truncates entries that conflict with a leader's log, even if they were applied. MayTruncate
// prevents that, and the log remains usable. Compacting the start of the log is still allowed.
func TestAppliedEntriesAreNotReplaced(t *testing.T) {
	errApplied := errors.New("applied")
	for _, test := range []struct {
		first, last uint64
		ok          bool
	}{
		{6, 9, false},
		{5, 9, false},
		{7, 9, true},
		{1, 6, true},
	} {
		mem := raft.NewInmemStore()
		logtest.Fill(t, mem, logtest.Span{1, 9, 1})
		log := &guardedLog{basedLog: newBasedLog(mem), config: Config{
			Stored: func() {},
			Failed: func(err error) { t.Errorf("the node has stopped: %v", err) },
			MayTruncate: func(first uint64) error {
				if first <= 6 {
					return errApplied
				}
				return nil
			},
		}}
		err := log.DeleteRange(test.first, test.last)
		if (err == nil) != test.ok || !test.ok && !errors.Is(err, errApplied) {
			t.Errorf("remove %d to %d: %v; want success: %t (otherwise errApplied)",
				test.first, test.last, err, test.ok)
		}
		require.NoError(t, log.StoreLog(&raft.Log{Index: 10, Term: 1}))
	}
}
