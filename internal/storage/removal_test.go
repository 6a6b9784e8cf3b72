package storage

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// slowDeletion is a directory in which one blocking deletion of a table uses up maxBlocking.
type slowDeletion struct {
	storage.Storage
	blocking atomic.Int64 // the number of those deletions
}

func (s *slowDeletion) Remove(fd storage.FileDesc) error {
	if fd.Type == storage.TypeTable {
		s.blocking.Add(1)
		time.Sleep(maxBlocking)
	}
	return s.Storage.Remove(fd)
}

func freeSpace(bytes int64) func() (int64, bool) {
	return func() (int64, bool) { return bytes, true }
}

// slowDir opens a directory with ample space and slow deletions. Those in the background first call beforeQueued.
func slowDir(t *testing.T, path string, beforeQueued func()) (dirFiles, *slowDeletion) {
	t.Helper()
	opened, err := openDirFiles(path)
	require.NoError(t, err)
	files := opened.(dirFiles)
	slow := &slowDeletion{Storage: files.Storage}
	files.Storage = slow
	files.remover.free = freeSpace(ampleSpace)
	files.remover.removeQueued = func(number int64) {
		beforeQueued()
		files.unlinkTable(number)
	}
	return files, slow
}

func tableFiles(t *testing.T, path string) int {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(path, "*.ldb"))
	require.NoError(t, err)
	return len(names)
}

func TestReleasingManyTablesBlocksNeitherReadsNorWrites(t *testing.T) {
	testmode.OnlyFull(t)
	const tables = 100
	path := t.TempDir()
	resume := make(chan struct{})
	files, slow := slowDir(t, path, func() { <-resume })
	s, err := openFiles(files, path, tinyTableOptions())
	require.NoError(t, err)
	writeCompactedRows(t, s, tables)
	pin := s.NewIterator(nil, nil)
	writeCompactedRows(t, s, tables) // replaces each table

	pin.Release()
	writeCompactedRows(t, s, 1)
	_, _, err = s.Get(rowKey(tables-1), nil)
	require.NoError(t, err)
	if got := slow.blocking.Load(); got > tables/2 {
		t.Errorf("the store has waited for %d deletions, want a few", got)
	}
	close(resume)
	require.NoError(t, s.Close())
}

// A start checks the free space right after it has opened the store.
func TestOpenDeletesLeftoverTablesBeforeItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Second) }) // see TestTablesAreThoseOfGoleveldb
		path := t.TempDir()
		open := func() *Store {
			files, _ := slowDir(t, path, func() { time.Sleep(time.Second) })
			s, err := openFiles(files, path, nil)
			require.NoError(t, err)
			return s
		}
		s := open()
		for number := range int64(5) {
			createTable(t, s.files, 1000+number)
		}
		require.NoError(t, s.Close())

		s = open()
		if got := tableFiles(t, path); got != 0 {
			t.Errorf("%d tables are left, want 0", got)
		}
		require.NoError(t, s.Close())
	})
}

func tableNumbered(number int64) storage.FileDesc {
	return storage.FileDesc{Type: storage.TypeTable, Num: number}
}

func createTable(t *testing.T, files storage.Storage, number int64) {
	t.Helper()
	w, err := files.Create(tableNumbered(number))
	require.NoError(t, err)
	require.NoError(t, w.Close())
}

// removeBurst creates the tables 1 to 3, and removes them while free bytes are left on the disk. With
// ample space, table 1 is deleted at once. The deletion of table 2 has begun in the background, and
// table 3 is queued. Each deletion there takes a second.
func removeBurst(t *testing.T, free int64) dirFiles {
	t.Helper()
	files, _ := slowDir(t, t.TempDir(), func() { time.Sleep(time.Second) })
	files.remover.free = freeSpace(free)
	files.remover.enable()
	t.Cleanup(func() { _ = files.Close() }) // fails if the test has closed it
	for number := range int64(3) {
		createTable(t, files, number+1)
	}
	for number := range int64(3) {
		require.NoError(t, files.Remove(tableNumbered(number+1)))
	}
	return files
}

func TestBurstOfDeletionsContinuesInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := removeBurst(t, ampleSpace)
		if got := tableFiles(t, files.path); got != 2 {
			t.Errorf("right after the burst, %d tables are left, want 2", got)
		}
		files.remover.worker.Wait()
		if got := tableFiles(t, files.path); got != 0 {
			t.Errorf("in the end, %d tables are left, want 0", got)
		}
	})
}

func TestDeletionAfterABurstFreesSpaceAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := removeBurst(t, ampleSpace)
		files.remover.worker.Wait()
		createTable(t, files, 4)
		require.NoError(t, files.Remove(tableNumbered(4)))
		if got := tableFiles(t, files.path); got != 0 {
			t.Errorf("%d tables are left, want 0", got)
		}
	})
}

func TestQueuedDeletionSparesANewTableWithTheSameNumber(t *testing.T) {
	for name, number := range map[string]int64{"begun": 2, "queued": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files := removeBurst(t, ampleSpace)
				createTable(t, files, number)
				files.remover.worker.Wait()
				_, err := os.Stat(filepath.Join(files.path, tableNumbered(number).String()))
				require.NoError(t, err)
			})
		})
	}
}

func TestCloseWaitsOnlyForTheCurrentDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := removeBurst(t, ampleSpace)
		require.NoError(t, files.Close())
		if got := tableFiles(t, files.path); got != 1 {
			t.Errorf("after Close, %d tables are left, want the queued one", got)
		}
		if err := files.Remove(tableNumbered(3)); err == nil {
			t.Error("Remove succeeds after Close")
		}
		files.remover.worker.Wait()
		if got := tableFiles(t, files.path); got != 1 {
			t.Error("a table was deleted after Close")
		}
	})
}

func TestNoDeletionIsDeferredOnANearlyFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := removeBurst(t, ampleSpace-1)
		if got := tableFiles(t, files.path); got != 0 {
			t.Errorf("right after the burst, %d tables are left, want 0", got)
		}
	})
}

func TestCloseDeletesQueuedTablesOnANearlyFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := removeBurst(t, ampleSpace)
		files.remover.free = freeSpace(ampleSpace - 1)
		require.NoError(t, files.Close())
		if got := tableFiles(t, files.path); got != 0 {
			t.Errorf("after Close, %d tables are left, want 0", got)
		}
	})
}
