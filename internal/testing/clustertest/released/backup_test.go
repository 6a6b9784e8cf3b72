package released_test

import (
	"context"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Each version restores the backups made by all earlier versions. Never regenerate them: if this
// test fails, change the code.
func TestBackupsOfReleases(t *testing.T) {
	t.Parallel()
	for _, file := range keptFiles(t, "wal.skiff") {
		dir := filepath.Dir(file)
		t.Run(filepath.Base(dir), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) { restoreKeptBackup(t, file, dir) })
		})
	}
}

// Release 0.2.0, the first with backups, has made this one from the data of 0.1.0.
func TestFirstBackup(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		restoreKeptBackup(t, "testdata/backups/0.2.0.skiff", "testdata/released/0.1.0")
	})
}

// restoreKeptBackup restores a backup of the first cluster in the folder of a release.
func restoreKeptBackup(t *testing.T, file, release string) {
	authority, ctx := clustertest.NewAuthority(t), clustertest.Context(t)
	original, c := readFacts(t, release).Clusters[0], readFacts(t, release).Clusters[0]
	f, err := os.Open(file)
	require.NoError(t, err)
	defer func() { _ = f.Close() }()

	dir := filepath.Join(t.TempDir(), "restored")
	report, err := backup.Restore(ctx, f, c.Address, dir)
	require.NoError(t, err)
	if !reflect.DeepEqual(report.Links, []string{"bolt"}) {
		t.Errorf("restored %+v, want the link bolt to be paused", report)
	}

	c.start(t, release, dir, authority, memnet.New())
	original.open(t, release, authority, memnet.New())
	for _, check := range []func(context.Context, *keptCluster) error{keptRecords, keptRights, keptPlacement, keptOwners} {
		if err := check(ctx, c); err != nil {
			t.Error(err)
		}
	}

	for key := range c.records {
		_, want, err := original.db.GetVersioned(ctx, []byte(key))
		require.NoError(t, err)
		// keptOwners overwrites owned/1.
		if _, got, err := c.db.GetVersioned(ctx, []byte(key)); key != "owned/1" && (err != nil || got != want) {
			t.Errorf("%s has version %d, %v, want %d", key, got, err, want)
		}
	}
}
