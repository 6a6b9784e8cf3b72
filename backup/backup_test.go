package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

const restoredAddress = "/ip4/10.9.0.1/tcp/9163"

// take returns a backup of a database's cluster.
func take(t testing.TB, db *skiff.DB) ([]byte, skiff.BackupReport) {
	t.Helper()
	var file bytes.Buffer
	report, err := db.Cluster().Backup(t.Context(), &file)
	require.NoError(t, err)
	return file.Bytes(), report
}

// restored returns the database of a node that was restored from a backup.
func restored(t testing.TB, file []byte) (*skiff.DB, backup.RestoreReport) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "restored")
	report, err := backup.Restore(t.Context(), bytes.NewReader(file), restoredAddress, dir)
	require.NoError(t, err)
	return start(t, dir), report
}

func start(t testing.TB, dir string) *skiff.DB {
	t.Helper()
	node, err := skiff.New(restoredAddress, skiff.Options{Dir: dir, Transport: backup.Nowhere{}, Insecure: true})
	require.NoError(t, err)
	require.NoError(t, node.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, node.Stop(context.WithoutCancel(t.Context()))) })
	require.NoError(t, node.WaitReady(t.Context()))
	return node.DB()
}

// contents returns all keys with their values and versions.
func contents(t testing.TB, db *skiff.DB) map[string]string {
	t.Helper()
	pairs := map[string]string{}
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		value, version, err := db.GetVersioned(t.Context(), it.Key())
		require.NoError(t, err)
		pairs[string(it.Key())] = fmt.Sprintf("%s@%d", value, version)
	}
	require.NoError(t, it.Error())
	return pairs
}

func bubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// A restored cluster has the old cluster's data, roles and placement. Versions and cursors that a
// program kept from the old cluster are never mistaken for new ones.
func TestRestoredClusterKeepsDataAndVersions(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithTLS())
		db, ctx := c.DB(0), t.Context()
		for i := range 300 {
			require.NoError(t, db.Put(fmt.Appendf(nil, "key-%03d", i), payload.Incompressible(10_000), nil))
		}

		first, err := db.Append(ctx, []byte("queue/"), []byte("old"))
		require.NoError(t, err)
		_, version, err := db.GetVersioned(ctx, []byte("key-007"))
		require.NoError(t, err)
		cursor := skiff.Cursor("")
		for commit, err := range db.Watch(ctx, nil, skiff.ProgressEvery(0)) {
			require.NoError(t, err)
			cursor = commit.Cursor
			break
		}

		require.NoError(t, db.Extension("outbox").Put([]byte("next"), []byte("5"), nil))
		require.NoError(t, db.Cluster().Grant(ctx, "root", skiff.Rights{Administer: true}))
		require.NoError(t, db.Cluster().SetPlacement(ctx, skiff.Placement{Voters: 3}))
		want := contents(t, db)

		file, report := take(t, db)
		require.NoError(t, db.Put([]byte("after"), nil, nil))
		if verified, err := backup.Verify(ctx, bytes.NewReader(file)); err != nil ||
			verified != report || report.Keys != uint64(len(want)) {
			t.Errorf("Verify: got %+v, %v, want %+v", verified, err, report)
		}

		next, done := restored(t, file)
		if got := contents(t, next); !maps.Equal(got, want) {
			t.Errorf("%d keys, want %d", len(got), len(want))
		}
		if value, err := next.Extension("outbox").Get([]byte("next"), nil); err != nil || string(value) != "5" {
			t.Errorf("the extension has %q, %v, want '5'", value, err)
		}
		roles, err := next.Cluster().Roles(ctx)
		if err != nil || len(roles) != 1 || roles[0].Name != "root" {
			t.Errorf("the roles are %+v, %v, want only root", roles, err)
		}
		if p, err := next.Cluster().Placement(ctx); err != nil || p.Voters != 3 {
			t.Errorf("the placement is %+v, %v, want 3 voters", p, err)
		}
		if done.Version != report.Version || done.ClusterID == report.ClusterID || done.ClusterID == "" {
			t.Errorf("got report %+v, want the version of %+v and a new cluster ID", done, report)
		}

		changed, err := next.CompareAndSwap(ctx, []byte("key-007"), version, []byte("new"))
		require.NoError(t, err)
		if changed < uint64(time.Now().Add(-time.Hour).UnixMicro()) {
			t.Errorf("the new version is %d, want about the current time in microseconds", changed)
		}
		if _, err := next.CompareAndSwap(ctx, []byte("key-007"), version,
			[]byte("old")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("a change with the old version: got %v, want ErrConflict", err)
		}

		later, err := next.Append(ctx, []byte("queue/"), []byte("new"))
		require.NoError(t, err)
		if bytes.Compare(later, first) <= 0 {
			t.Errorf("got appended key %q, want one after %q", later, first)
		}

		for _, err := range next.Watch(ctx, nil, skiff.After(cursor), skiff.ProgressEvery(0)) {
			if !errors.Is(err, skiff.ErrCursor) {
				t.Errorf("a watch after the old cursor: got %v, want ErrCursor", err)
			}
			break
		}
	})
}

// A trial restore neither writes to production nor receives writes from it. That holds even at the
// old address, where a partner's link finds it.
func TestRestoredClusterIsIsolated(t *testing.T) {
	bubble(t, func(t *testing.T) {
		production, partner := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		ctx := t.Context()
		there := link.Partner{Name: "production", Nodes: []string{restoredAddress}, Accept: true}
		require.NoError(t, link.SetPartner(ctx, partner, there))
		require.NoError(t, production.Put([]byte("lost"), []byte("v"), nil))
		require.NoError(t, link.SyncPartner(ctx, partner, production, there))

		require.NoError(t, link.SetPartner(ctx, production, link.Partner{
			Name:  "paris",
			Nodes: []string{"/ip4/10.0.0.1/tcp/9163"},
		}))
		require.NoError(t, link.SetPartner(ctx, production, link.Partner{
			Name:   "rome",
			Nodes:  []string{"/ip4/10.0.0.3/tcp/9163"},
			Paused: true,
		}))
		require.NoError(t, mirror.Add(ctx, production, mirror.Stored{
			Name:  "berlin",
			Nodes: []string{"/ip4/10.0.0.2/tcp/9163"},
			Into:  []byte("berlin/"),
		}))

		file, _ := take(t, production)
		require.NoError(t, production.Put([]byte("later"), []byte("v"), nil))
		require.NoError(t, production.Delete([]byte("lost"), nil)) // by mistake
		require.NoError(t, link.SyncPartner(ctx, partner, production, there))

		db, report := restored(t, file)
		if !slices.Equal(report.Links, []string{"paris"}) || !slices.Equal(report.Mirrors, []string{"berlin"}) {
			t.Errorf("got paused links %q and mirrors %q, want paris and berlin", report.Links, report.Mirrors)
		}
		partners, err := link.Partners(ctx, db)
		if err != nil || len(partners) != 2 {
			t.Errorf("the partners are %+v, %v, want two", partners, err)
		} else if !partners[0].Paused || !partners[1].Paused {
			t.Errorf("the partners are %+v, want both paused", partners)
		}
		mirrors, err := mirror.List(ctx, db)
		if err != nil || len(mirrors) != 1 || !mirrors[0].Paused {
			t.Errorf("the mirrors are %+v, %v, want one paused mirror", mirrors, err)
		}

		require.NoError(t, db.Put([]byte("tried"), []byte("out"), nil))
		if err := link.SyncPartner(ctx, partner, db, there); !errors.Is(err, link.ErrStranger) {
			t.Errorf("the partner's link: got %v, want link.ErrStranger", err)
		}
		wantKeys(t, partner, "later")
		wantKeys(t, db, "lost", "tried")
	})
}

// A restore that cannot pause the mirrors leaves no data directory that a node could start from.
func TestRestoreFailsUnlessIsolated(t *testing.T) {
	bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0)
		require.NoError(t, db.Extension("mirrors").Put([]byte("mirror/damaged"), []byte("{"), nil))
		file, _ := take(t, db)

		dir := filepath.Join(t.TempDir(), "restored")
		_, err := backup.Restore(t.Context(), bytes.NewReader(file), restoredAddress, dir)
		if _, statErr := os.Stat(dir); err == nil || statErr == nil {
			t.Errorf("got %v from Restore and %v from Stat, want two errors", err, statErr)
		}
	})
}

func wantKeys(t *testing.T, db *skiff.DB, want ...string) {
	t.Helper()
	if got := slices.Sorted(maps.Keys(contents(t, db))); !slices.Equal(got, want) {
		t.Errorf("there are %q, want %q", got, want)
	}
}
