package released_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// After an upgrade, a lagging member applies entries that the others have applied with the old
// version. So each release's log must give the state that the release itself has stored.
//
// oldDataArchive is not replayed. A commit shortly before 0.1.0 wrote it, which did not yet store
// the system keys "noeffect/".
func TestReplayOfReleases(t *testing.T) {
	t.Parallel()
	archives := slices.Concat(keptFiles(t, "*.tar.gz"), keptFiles(t, "samples/*.tar.gz"))

	for _, archive := range archives {
		// This version cannot apply entries of format 2; see TestOlderDataOfACrashedCluster.
		if filepath.Dir(archive) == filepath.FromSlash(olderData) {
			continue
		}

		t.Run(strings.TrimPrefix(archive, *releases+"/"), func(t *testing.T) {
			t.Parallel()
			root := t.TempDir()
			extract(t, archive, root)
			for _, dir := range dataDirectories(t, root) {
				wantLogToGiveState(t, dir)
			}
		})
	}
}

// wantLogToGiveState replays the log of a data directory, and compares the result with its state.
func wantLogToGiveState(t *testing.T, dir string) {
	identity, err := datadir.ReadIdentity(dir)
	require.NoError(t, err)
	if len(identity.AllAncestors()) > 0 {
		return // the log of a restored cluster does not begin with an empty state
	}

	stored := openState(t, dir)
	applied, err := stored.Applied()
	if err != nil || applied.Index == 0 {
		t.Fatalf("%s has applied %d entries, %v, want some", dir, applied.Index, err)
	}

	replayed := replay(t, openLog(t, dir), applied.Index)
	if got, want := checksumOf(t, replayed), checksumOf(t, stored); got != want {
		t.Errorf("%s: %d entries give the checksum %x, want %x", dir, applied.Index, got, want)
	}

	// The checksum omits the hash of the applied entries, by which members and cursors detect a
	// different history.
	got, gotErr := replayed.History()
	want, wantErr := stored.History()
	require.NoError(t, errors.Join(gotErr, wantErr))
	wantEqual(t, "history of "+dir, got, want)
}

func openState(t *testing.T, dir string) *storage.Store {
	root, err := storage.NewDirRoot(filepath.Join(dir, "state"))
	require.NoError(t, err)
	current, err := root.Current()
	require.NoError(t, err)

	store, err := storage.OpenReadOnly(root.Path(current), nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

func openLog(t *testing.T, dir string) *raftlog.Log {
	identity, err := datadir.ReadIdentity(dir)
	require.NoError(t, err)

	log, err := raftlog.OpenReadOnly(t.Context(), filepath.Join(dir, "raft"), raftlog.Kind(identity.LogStore),
		func(file string, err error) { t.Errorf("%s is damaged: %v", file, err) })
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	return log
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

		// Raft passes only commands and configurations to the FSM.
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
