package statemachine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Wherever a crash truncates the journal, the remaining state is consistent: the data, the sessions
// and everything else match the stored applied index. Otherwise entries would be applied twice, or
// never.
func TestCrashLeavesConsistentState(t *testing.T) {
	testmode.OnlyFull(t)
	path := filepath.Join(t.TempDir(), "state")
	store, err := openStore(path)
	require.NoError(t, err)
	m := newMachine(t, store)
	moments := map[uint64]string{0: describe(t, store)}

	for _, batch := range [][]Entry{
		{entry(1, command.EncodeInit(make([]byte, 16))), registerEntry(2)},
		{writeEntry(3, 2, 1, 0, ops(putOp("a", "1"), putOp("b", "1")))},
		{membershipEntry(4, "a*", "b*"), registerEntry(5), entry(6, command.EncodeAdmit("a", make([]byte, 16)))},
		{writeEntry(7, 2, 2, 1, ops(putOp("a", "2"), deleteOp("b"))), writeEntry(8, 5, 1, 0, ops(putOp("c", "2")))},
		{writeEntry(9, 2, 1, 1, ops(putOp("a", "again")))},
	} {
		m.results(t, batch...)
		moments[m.Applied()] = describe(t, store)
	}
	require.NoError(t, store.Close())

	journals, err := filepath.Glob(filepath.Join(path, "*.log"))
	if err != nil || len(journals) != 1 {
		t.Fatalf("the journals are %q, %v; want exactly 1", journals, err)
	}
	journal, err := os.ReadFile(journals[0])
	require.NoError(t, err)

	seen := map[uint64]bool{}
	for size := len(journal); size >= 0; size -= 16 { // every record is longer than 16 bytes
		left := filepath.Join(t.TempDir(), "state")
		require.NoError(t, os.CopyFS(left, os.DirFS(path)))
		require.NoError(t, os.WriteFile(filepath.Join(left, filepath.Base(journals[0])), journal[:size], 0o600))

		store, err := openStore(left)
		require.NoError(t, err)
		applied, err := store.Applied()
		require.NoError(t, err)

		if got, want := describe(t, store), moments[applied.Index]; got != want {
			t.Errorf("%d bytes are left of %d: got\n%s, want\n%s", size, len(journal), got, want)
		}
		seen[applied.Index] = true
		require.NoError(t, store.Close())
	}

	if len(seen) != len(moments) {
		t.Errorf("saw the moments %v, want all %d", seen, len(moments))
	}
}

// describe returns the whole content of a state as text.
func describe(t *testing.T, s *storage.Store) string {
	t.Helper()
	applied, err := s.Applied()
	require.NoError(t, err)
	c, err := s.Configuration()
	require.NoError(t, err)
	id, err := s.ClusterID()
	require.NoError(t, err)
	text := fmt.Sprintf("applied %+v, configuration %+v, cluster %x, %q", applied, c, id, contents(t, s))
	require.NoError(t, s.Sessions(func(id uint64, data []byte) error {
		text += fmt.Sprintf(", session %d: %x", id, data)
		return nil
	}))
	return text
}

// The first entry of a term and a membership change are durable once they are applied.
func TestTermsAndMembershipAreSynced(t *testing.T) {
	newTerm := registerEntry(2)
	newTerm.Term++
	for name, e := range map[string]Entry{"a new term": newTerm, "a membership change": membershipEntry(2, "a*")} {
		disk := simdisk.New(1)
		volume, err := disk.Open("a", "")
		require.NoError(t, err)
		root, err := volume.State()
		require.NoError(t, err)
		store, err := storage.Open(root, "state", nil)
		require.NoError(t, err)
		m := newMachine(t, store)
		m.results(t, registerEntry(1))
		disk.Fail(simdisk.Sync, errors.New("sync failed"))
		if _, err := m.Apply([]Entry{e}); err == nil {
			t.Errorf("%s was applied without a sync", name)
		}
		_ = store.Close() // the disk has failed
	}
}

func openStore(path string) (*storage.Store, error) {
	root, err := storage.NewDirRoot(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	return storage.Open(root, filepath.Base(path), nil)
}
