package storage

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// slowManifestRoot has stores in which each sync of the manifest takes a second.
type slowManifestRoot struct{ Root }

func (r slowManifestRoot) Open(name string) (Files, error) {
	files, err := r.Root.Open(name)
	return slowManifestFiles{files}, err
}

type slowManifestFiles struct{ Files }

func (f slowManifestFiles) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := f.Files.Create(fd)
	if err != nil || fd.Type != storage.TypeManifest {
		return w, err
	}
	return slowSyncWriter{w}, nil
}

type slowSyncWriter struct{ storage.Writer }

func (w slowSyncWriter) Sync() error {
	time.Sleep(time.Second)
	return w.Writer.Sync()
}

// importSlowly imports a state whose moves take minutes. It needs a synctest bubble.
func importSlowly(ctx context.Context, t *testing.T) *Store {
	t.Helper()
	t.Cleanup(func() { time.Sleep(2 * time.Second) }) // see TestTablesAreThoseOfGoleveldb
	source := sampleStore(t, "")
	write(t, source, func(b *Batch) {
		for i := range 2000 {
			b.Put(rowKey(i), make([]byte, 100), 1)
		}
	})
	o := Defaults()
	o.WriteBuffer = 2 << 10 // an import writes one table per buffer, so about 130
	o.CompactionTotalSize = 200

	s, err := Import(ctx, slowManifestRoot{NewMemoryRoot()}, "", o, bytes.NewReader(export(t, source, 1<<20)), sampleMarker)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// The test also shows that settleStall does not limit the total time of the moves.
func TestImportLeavesNoLevelOverfull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := importSlowly(t.Context(), t)
		var imported, later leveldb.DBStats
		require.NoError(t, s.Stats(&imported))
		time.Sleep(time.Hour)
		require.NoError(t, s.Stats(&later))
		if !slices.Equal(imported.LevelTablesCounts, later.LevelTablesCounts) || len(later.LevelTablesCounts) < 4 {
			t.Errorf("tables per level: %v after the import, and %v later; want no change, and four levels",
				imported.LevelTablesCounts, later.LevelTablesCounts)
		}
	})
}

func TestImportSkipsTheMovesWhenItsContextIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		s := importSlowly(ctx, t)
		var stats leveldb.DBStats
		require.NoError(t, s.Stats(&stats))
		if !s.compactionDue(stats) {
			t.Errorf("Import has waited for all moves: tables per level are %v", stats.LevelTablesCounts)
		}
		_, _, err := s.Get(rowKey(1999), nil)
		require.NoError(t, err)
	})
}
