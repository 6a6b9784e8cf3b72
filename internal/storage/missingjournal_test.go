package storage_test

import (
	"math/rand/v2"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// A power cut after any change to the disk leaves a journal, so no healthy database is refused.
func TestCrashDoesNotLookLikeDeletedJournal(t *testing.T) {
	for name, open := range map[string]func(storage.Files) (*leveldb.DB, error){
		"OpenDB":    func(f storage.Files) (*leveldb.DB, error) { return storage.OpenDB(f, "", nil) },
		"OpenLocal": func(f storage.Files) (*leveldb.DB, error) { return storage.OpenLocal(f, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			disk := simdisk.New(1)
			var changes []string
			var images []simdisk.Copy
			disk.Record(func(o simdisk.Op, path string, after simdisk.Copy) {
				changes = append(changes, o.String()+" "+path)
				images = append(images, after)
			})

			for range 2 {
				withFiles(t, disk, func(files storage.Files) {
					db, err := open(files)
					require.NoError(t, err)
					require.NoError(t, db.Put([]byte("k"), nil, &opt.WriteOptions{Sync: true}))
					require.NoError(t, db.CompactRange(util.Range{})) // flushes the journal
					require.NoError(t, db.Close())
				})
			}
			if len(images) == 0 {
				t.Fatal("the disk has recorded no change")
			}

			random := rand.New(rand.NewPCG(1, 2))
			for i, image := range images {
				for _, loss := range simdisk.Losses {
					crashed := simdisk.New(1)
					crashed.PutBack(image.Crash(random, loss))
					withFiles(t, crashed, func(files storage.Files) {
						if err := storage.CheckJournal(files, ""); err != nil {
							t.Fatalf("crash after %s, %s: got %v, want no error", changes[i], loss.Name, err)
						}
					})
				}
			}
		})
	}
}

// withFiles calls use with the directory of a database on disk.
func withFiles(t *testing.T, disk *simdisk.Disk, use func(storage.Files)) {
	t.Helper()
	volume, err := disk.Open("address", "bolt")
	require.NoError(t, err)
	root, err := volume.State()
	require.NoError(t, err)
	files, err := root.Open("db")
	require.NoError(t, err)
	require.NoError(t, root.SetCurrent("db")) // makes the name durable

	use(files)
	require.NoError(t, files.Close())
	require.NoError(t, volume.Close())
}
