package backup_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

func wantFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	got, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("got the files %q, want %q", got, want)
	}
}

func TestSaveKeepsTheNewest(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db, dir := skifftest.New(t, 3).Client(), filepath.Join(t.TempDir(), "backups")
		var paths []string
		for i := range 4 {
			clustertest.MustPut(t, db, fmt.Sprint(i), "v")
			saved, err := backup.Save(t.Context(), db, dir, 2)
			require.NoError(t, err)
			paths = append(paths, saved.Path)
		}
		wantFiles(t, dir, paths[2:]...)

		newest, err := os.Open(paths[3])
		require.NoError(t, err)
		defer func() { require.NoError(t, newest.Close()) }()
		if report, err := backup.Verify(t.Context(), newest); err != nil || report.Keys != 4 {
			t.Errorf("got %d keys, %v, want 4", report.Keys, err)
		}
	})
}

func TestSaveRemovesOnlyItsOwnOlderFiles(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db, dir := skifftest.New(t, 1).Client(), t.TempDir()
		first, err := backup.Save(t.Context(), db, dir, 1)
		require.NoError(t, err)

		var others []string
		for _, name := range []string{
			fmt.Sprintf("%032d-%020d-20000101T000000Z.skiff", 0, 1),                             // another cluster
			fmt.Sprintf("%s-%020d-19990101T000000Z.skiff", first.ClusterID, first.Version+1000), // a higher version
			filepath.Base(first.Path) + ".gz",
			"cluster.skiff",
		} {
			others = append(others, filepath.Join(dir, name))
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		}

		clustertest.MustPut(t, db, "k", "v")
		second, err := backup.Save(t.Context(), db, dir, 1)
		require.NoError(t, err)
		wantFiles(t, dir, append(others, second.Path)...)
	})
}

func TestFailedSaveChangesNothing(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c, dir := skifftest.New(t, 3), t.TempDir()
		first, err := backup.Save(t.Context(), c.DB(0), dir, 1)
		require.NoError(t, err)

		c.Kill(1)
		c.Kill(2)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := backup.Save(ctx, c.DB(0), dir, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a quorum: got %v, want the context's error", err)
		}

		_, err = backup.Save(ctx, c.DB(0), dir, 0)
		clustertest.WantOptionError(t, err, "keep")

		unmounted := filepath.Join(dir, "unmounted", "backups")
		if _, err := backup.Save(ctx, c.DB(0), unmounted, 1); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("without the parent directory: got %v, want ErrNotExist", err)
		}
		wantFiles(t, dir, first.Path)
	})
}
