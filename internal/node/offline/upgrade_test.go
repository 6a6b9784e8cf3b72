package offline

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// newOlderDir is like newDir, in the format of commit 12eff52. The store is at index applied, and
// contains a session that this version cannot decode. The log stops at index last.
func newOlderDir(t *testing.T, applied, last uint64) string {
	t.Helper()
	dir := newDir(t)
	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	require.NoError(t, d.Update(func(id *datadir.Identity) { id.Format-- }))
	u, err := openUpgrade(d)
	require.NoError(t, err)
	if last < 5 {
		require.NoError(t, u.log.DeleteRange(last+1, 5))
	}
	var b storage.Batch
	b.SetSession(1, []byte("older"))
	require.NoError(t, b.SetApplied(at(applied, 1)))
	require.NoError(t, u.store.Write(&b))
	require.NoError(t, errors.Join(u.close(), d.Close()))
	return dir
}

func runUpgrade(t *testing.T, dir string) error {
	t.Helper()
	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	err = Upgrade(t.Context(), d, slog.New(slog.DiscardHandler))
	require.NoError(t, d.Close())
	return err
}

// An upgrade that is killed after any step is completed by running it again. It preserves the term,
// the vote, the members, the keys, and the entries after the snapshot.
func TestInterruptedUpgrade(t *testing.T) {
	testmode.OnlyFull(t)
	dir := newOlderDir(t, 3, 4)
	before := contents(t, dir)
	want := slices.Concat(before[:3], before[6:]) // without the entries that are in the snapshot
	for done := range len((&upgrade{}).steps()) + 1 {
		interrupted, killed := t.TempDir(), t.TempDir()
		require.NoError(t, os.CopyFS(interrupted, os.DirFS(dir)))
		d, err := disk.OpenStopped(interrupted)
		require.NoError(t, err)
		u, err := openUpgrade(d)
		require.NoError(t, err)
		for _, step := range u.steps()[:done] {
			require.NoError(t, step())
		}
		require.NoError(t, os.CopyFS(killed, os.DirFS(interrupted)))
		require.NoError(t, errors.Join(u.close(), d.Close()))

		require.NoError(t, runUpgrade(t, killed))
		if got := contents(t, killed); !slices.Equal(got, want) {
			t.Errorf("after %d steps and another upgrade:\n got %q\nwant %q", done, got, want)
		}
		report, err := Check(t.Context(), killed)
		if err != nil || len(report.Problems) > 0 {
			t.Errorf("after %d steps and another upgrade: got %+v, %v, want no problems", done, report.Problems, err)
		}
		if report.Format != 3 {
			t.Errorf("after %d steps and another upgrade: got format %d, want 3", done, report.Format)
		}
		if report.SnapshotIndex != 3 || report.LogLast != 4 || report.Term != 1 {
			t.Errorf("after %d steps and another upgrade: got %+v, want SnapshotIndex 3, LogLast 4 and Term 1", done, report)
		}
	}
}

// A node of commit 12eff52 would skip the writes of a session that it does not know, while the
// other members apply them. So that version must not open a directory whose sessions were deleted.
func TestInterruptedUpgradeKeepsOlderNodesOut(t *testing.T) {
	dir := newOlderDir(t, 5, 5)
	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	u, err := openUpgrade(d)
	require.NoError(t, err)
	for i, step := range u.steps() {
		require.NoError(t, step())
		session, err := u.store.Session(1)
		require.NoError(t, err)
		id, err := datadir.ReadIdentity(dir)
		require.NoError(t, err)
		if session == nil && id.Format == 2 {
			t.Errorf("after step %d the directory has no sessions, and still the older format", i)
		}
	}
	require.NoError(t, errors.Join(u.close(), d.Close()))
}

// Unapplied entries may be committed. If there are any, neither a node nor an offline command
// changes the directory.
func TestUpgradeRefusesUnappliedEntries(t *testing.T) {
	for name, dir := range map[string]string{
		"after a kill":       newOlderDir(t, 2, 5),
		"after a power loss": loseLastWrite(t, newOlderDir(t, 5, 5)),
	} {
		before := files(t, dir)
		_, checkErr := Check(t.Context(), dir)
		_, _, recoverErr := Recover(t.Context(), dir, nil)
		_, relocateErr := Relocate(t.Context(), dir, Moves{from: to})
		for what, err := range map[string]error{
			"upgrade":  runUpgrade(t, dir),
			"check":    checkErr,
			"recover":  recoverErr,
			"relocate": relocateErr,
		} {
			if !errors.Is(err, errs.ErrMismatch) {
				t.Errorf("%s %s: got %v, want ErrMismatch", what, name, err)
				continue
			}
			for _, want := range []string{"format 2", "entries from 3 on", "stop all writers", `"skiff recover" of the old version`} {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%s %s: got %v, want text with %q", what, name, err, want)
				}
			}
		}
		if after := files(t, dir); !slices.Equal(after, before) {
			t.Errorf("files were changed %s:\n before %q\n after %q", name, before, after)
		}
	}
}

// loseLastWrite truncates the store's journal, as a power loss does with an unsynced write.
func loseLastWrite(t *testing.T, dir string) string {
	t.Helper()
	journals, err := filepath.Glob(filepath.Join(dir, "state", "*", "*.log"))
	if err != nil || len(journals) != 1 {
		t.Fatalf("got the journals %q, %v, want 1", journals, err)
	}
	info, err := os.Stat(journals[0])
	require.NoError(t, err)
	require.NoError(t, os.Truncate(journals[0], info.Size()-1))
	return dir
}

// files lists all files in a directory with the hashes of their content, except for the lock.
func files(t *testing.T, dir string) (list []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, f os.DirEntry, err error) error {
		if err != nil || f.IsDir() || f.Name() == "LOCK" {
			return err
		}
		content, err := os.ReadFile(path)
		list = append(list, fmt.Sprintf("%s %x", path, sha256.Sum256(content)))
		return err
	}))
	return list
}

// An upgrade is irreversible, so a command that rejects a directory must not start to upgrade it.
func TestRefusedCommandsDoNotUpgrade(t *testing.T) {
	dir := newOlderDir(t, 5, 5)
	before := files(t, dir)
	if _, err := Relocate(t.Context(), dir, Moves{"/ip4/10.0.0.1/tcp/1": to}); err == nil {
		t.Error("an address that is no member's is moved")
	}
	if after := files(t, dir); !slices.Equal(after, before) {
		t.Errorf("relocate has changed files:\n before %q\n after %q", before, after)
	}

	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	require.NoError(t, d.Update(func(id *datadir.Identity) { id.Address = "/ip4/10.0.0.1/tcp/1" }))
	require.NoError(t, d.Close())
	before = files(t, dir)
	if _, _, err := Recover(t.Context(), dir, nil); err == nil {
		t.Error("a node that was no member is recovered")
	}
	if after := files(t, dir); !slices.Equal(after, before) {
		t.Errorf("recover has changed files:\n before %q\n after %q", before, after)
	}
}

// A recovery that was interrupted in the old format is not continued in the current format.
func TestUpgradeRefusesAnInterruptedRecovery(t *testing.T) {
	dir := newOlderDir(t, 5, 5)
	d, err := disk.OpenStopped(dir)
	require.NoError(t, err)
	require.NoError(t, d.Update(func(id *datadir.Identity) {
		id.BeginRecovery(datadir.Recovery{ClusterID: clusterID.String(), Index: 6, Term: 2})
	}))
	require.NoError(t, d.Close())
	_, _, err = Recover(t.Context(), dir, nil)
	if !errors.As(err, new(*UpgradeError)) || !strings.Contains(err.Error(), "skiff recover") {
		t.Errorf("got %v, want an UpgradeError with 'skiff recover'", err)
	}
}

// A node that has never had a log is upgraded, too.
func TestUpgradeWithoutData(t *testing.T) {
	dir := t.TempDir()
	v, err := disk.Directory(dir).Open(from, string(raftlog.WAL))
	require.NoError(t, err)
	require.NoError(t, v.Update(func(id *datadir.Identity) { id.Format-- }))
	require.NoError(t, v.Close())
	require.NoError(t, runUpgrade(t, dir))
	if id, err := datadir.ReadIdentity(dir); err != nil || id.Outdated() {
		t.Errorf("got %+v, %v, want an identity that is not outdated", id, err)
	}
}
