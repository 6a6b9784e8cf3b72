package raftlog

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// kinds lists the log stores to test; "" is the in-memory store.
var kinds = []Kind{Bolt, WAL, ""}

// keepOne keeps one trailing entry after a snapshot.
var keepOne = Retention{Entries: 1, Bytes: 1 << 30, Grown: 1 << 30}

// openKind opens a log, in dir unless it is in memory.
func openKind(t *testing.T, dir string, kind Kind) *Log {
	t.Helper()
	l, err := Open(func() (*Stores, error) {
		if kind == "" {
			store := raft.NewInmemStore()
			return &Stores{Log: store, Stable: store, InMemory: true, Close: func() error { return nil }}, nil
		}
		s, err := OpenDir(dir, kind)
		if err == nil {
			s.Close = sync.OnceValue(s.Close)
		}
		return s, err
	}, Config{Retention: keepOne, Failed: func(err error) { t.Errorf("failure: %v", err) }})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

// wantCorrupt expects an ErrCorrupt whose text contains what, and the advice on repairing the node.
func wantCorrupt(t *testing.T, err error, what string) {
	t.Helper()
	if !errors.Is(err, errs.ErrCorrupt) || !strings.Contains(err.Error(), what) || !strings.Contains(err.Error(), errs.RepairAdvice) {
		t.Errorf("got %v, want ErrCorrupt about %s, with repair advice", err, what)
	}
}

func TestMain(m *testing.M) {
	testmode.Quick()
	m.Run()
}
