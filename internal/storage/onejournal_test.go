package storage

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// After any crash, the store can be opened read-only, however many journals there are, and however
// many of them were already flushed to tables.
func TestReadOnlyOpenAfterCrash(t *testing.T) {
	testmode.OnlyFull(t)
	for name, h := range histories() {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
			h.run(t, d, asSkiffDoes, 190)

			journals := map[int]int{} // the number of crashes by number of journals
			d.eachCrash(rand.New(rand.NewPCG(1, 2)), 10, func(moment int, loss string, left image) bool {
				if left.meta.Zero() {
					return true // the state was not created yet
				}

				onDisk := newDisk(t, left)
				fds, _ := onDisk.List(storage.TypeJournal)
				journals[len(fds)]++

				readOnly := effectiveOptions(h.o)
				readOnly.ReadOnly = true
				db, err := openReadOnlyDB(func() storage.Storage { return asSkiffDoes(onDisk) }, readOnly)
				if err != nil {
					t.Fatalf("crash after %d changes, %s, which leaves %d journals: %v", moment, loss, len(fds), err)
				}
				looked := wrapDB(db, onDisk)
				got := checksum(t, looked)
				require.NoError(t, looked.Close())
				if onDisk.moments() > 0 {
					t.Fatal("something has changed")
				}

				s, err := openOn(onDisk, asSkiffDoes, h.o)
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()
				if checksum(t, s) != got {
					t.Fatalf("crash after %d changes, %s, which leaves %d journals: another content", moment, loss, len(fds))
				}
				return true
			})

			if journals[1] == 0 || journals[2] == 0 {
				t.Errorf("got %v crashes by number of journals, want some with 1 and some with 2", journals)
			}
		})
	}
}

// failingList lists one journal, and fails at every later call.
type failingList struct {
	storage.Storage
	listed bool
}

func (s *failingList) List(storage.FileType) ([]storage.FileDesc, error) {
	if s.listed {
		return nil, syscall.EIO
	}
	s.listed = true
	return []storage.FileDesc{{Type: storage.TypeJournal, Num: 1}}, nil
}

func TestJoinedJournalsReturnTheErrorOfTheirListing(t *testing.T) {
	joined := &oneJournal{Storage: &failingList{}, join: true}
	if _, err := joined.List(storage.TypeJournal); !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want EIO", err)
	}
}
