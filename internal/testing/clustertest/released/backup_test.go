package released_test

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var keepBackup = flag.String("keep-backup", "", "make a backup for all later versions, as testdata/backups/`name`.skiff")

// All stored backups were made from the data of release 0.1.0.
const (
	backups    = "testdata/backups"
	backedUpOf = "testdata/released/0.1.0"
)

// Each version restores the backups made by all earlier versions. Never regenerate them: if this
// test fails, change the code.
func TestKeptBackups(t *testing.T) {
	t.Parallel()
	if *keepBackup != "" {
		clustertest.Bubble(t, func(t *testing.T) { keepBackupAs(t, filepath.Join(backups, *keepBackup+".skiff")) })
	}
	files, err := filepath.Glob(filepath.Join(backups, "*.skiff"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no backups: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) { restoreKeptBackup(t, file) })
		})
	}
}

func keepBackupAs(t *testing.T, file string) {
	c := readFacts(t, backedUpOf).Clusters[0]
	c.open(t, backedUpOf, clustertest.NewAuthority(t), memnet.New())
	f, err := os.OpenFile(file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644) //nolint:gosec // a source file
	require.NoError(t, err)
	_, err = c.db.Cluster().Backup(t.Context(), f)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}

func restoreKeptBackup(t *testing.T, file string) {
	authority, ctx := clustertest.NewAuthority(t), clustertest.Context(t)
	original, c := readFacts(t, backedUpOf).Clusters[0], readFacts(t, backedUpOf).Clusters[0]
	f, err := os.Open(file)
	require.NoError(t, err)
	defer func() { _ = f.Close() }()

	dir := filepath.Join(t.TempDir(), "restored")
	report, err := backup.Restore(ctx, f, c.Address, dir)
	require.NoError(t, err)
	if !reflect.DeepEqual(report.Links, []string{"bolt"}) {
		t.Errorf("restored %+v, want the link bolt to be paused", report)
	}

	c.start(t, backedUpOf, dir, authority, memnet.New())
	original.open(t, backedUpOf, authority, memnet.New())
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
