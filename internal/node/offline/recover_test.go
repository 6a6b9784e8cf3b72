package offline

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Recover detects a log that this version cannot apply before it changes anything, so that a newer
// version can still start in the directory.
func TestRecoverRefusesALogOfANewerVersion(t *testing.T) {
	dir := newDir(t)
	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	log, err := raftlog.Open(d.Raft, raftlog.Config{})
	require.NoError(t, err)
	newer := command.EncodeLevel(command.Level{Number: command.SupportedLevels.Latest().Number + 1, Since: "9.0.0"})
	require.NoError(t, log.StoreLog(&raft.Log{Index: 5, Term: 1, Data: newer}))
	require.NoError(t, errors.Join(log.Close(), d.Close()))

	_, _, err = Recover(t.Context(), dir, func(*storage.Store) (raft.FSM, error) { return nil, errors.New("the log is applied") })
	if !errors.As(err, new(*statemachine.OutdatedError)) {
		t.Errorf("got %v, want an OutdatedError", err)
	}
	if id, err := datadir.ReadIdentity(dir); err != nil || id.Recovery != nil {
		t.Errorf("a recovery has begun: %+v, %v", id.Recovery, err)
	}
}
