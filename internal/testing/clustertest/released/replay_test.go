package released_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// After an upgrade, a lagging member applies entries that the others have applied with the old
// version. So each release's log must give the state that the release itself has stored.
func TestReplayOfReleases(t *testing.T) {
	archives, err := filepath.Glob("testdata/released/0.*/*.tar.gz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no data: %v", err)
	}

	for _, archive := range archives {
		t.Run(strings.TrimPrefix(archive, "testdata/released/"), func(t *testing.T) {
			dir := t.TempDir()
			extract(t, archive, dir)
			states, _ := filepath.Glob(filepath.Join(dir, "state", "state-*")) // the pattern is valid
			stored, err := storage.OpenReadOnly(states[0], nil)
			require.NoError(t, err)
			defer stored.Close()

			kind := raftlog.Kind(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"))
			log, err := raftlog.OpenReadOnly(t.Context(), filepath.Join(dir, "raft"), kind, func(_ string, err error) { t.Error(err) })
			require.NoError(t, err)
			defer log.Close()

			applied, err := stored.Applied()
			require.NoError(t, err)
			if got, want := checksumOf(t, replay(t, log, applied.Index)), checksumOf(t, stored); got != want {
				t.Errorf("%d entries give the checksum %x, want %x", applied.Index, got, want)
			}
		})
	}
}

// replay applies the entries up to last to an empty store.
func replay(t *testing.T, log *raftlog.Log, last uint64) *storage.Store {
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	machine, err := statemachine.New(store, statemachine.Config{DecodeMembers: decodeMembers})
	require.NoError(t, err)

	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		require.NoError(t, log.GetLog(i, &l))
		entry := statemachine.Entry{Index: l.Index, Term: l.Term, Data: l.Data, Stamp: l.Extensions}
		if l.Type == raft.LogConfiguration {
			entry.Kind = statemachine.Membership
		} else if l.Type != raft.LogCommand {
			continue
		}
		_, err := machine.Apply([]statemachine.Entry{entry})
		require.NoError(t, err)
	}
	return store
}

func decodeMembers(data []byte) (members []statemachine.Member, err error) {
	c, err := consensus.DecodeConfiguration(data)
	for _, s := range c.Servers {
		members = append(members, statemachine.Member{Address: string(s.ID), Voter: s.Suffrage == raft.Voter})
	}
	return members, err
}

func checksumOf(t *testing.T, store *storage.Store) [32]byte {
	snapshot, err := store.Snapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	sum, err := snapshot.Checksum(t.Context())
	require.NoError(t, err)
	return sum
}
