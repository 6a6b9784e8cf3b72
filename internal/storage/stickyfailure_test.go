package storage

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// After a failed sync the store accepts no more writes, even if the disk works again. The kernel
// reports the error once, and drops the pages that it could not write, so a later sync would
// succeed despite the lost data.
func TestLaterSyncDoesNotHideLostWrites(t *testing.T) {
	d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
	broken := false
	s, err := openOn(d, func(d *disk) storage.Storage {
		return &crashSafeStorage{Files: brokenSync{d, &broken}}
	}, effectiveOptions(nil))
	require.NoError(t, err)
	put := func(key string, index uint64) *Batch {
		var b Batch
		b.Put([]byte(key), nil, index)
		require.NoError(t, b.SetApplied(Position{Index: index, Term: 1}))
		return &b
	}
	marker := func(index uint64) Marker {
		return Marker{Index: index, Term: 1, Applied: index}
	}
	require.NoError(t, s.Write(put("marked", 1)))
	require.NoError(t, s.Mark(marker(1)))
	require.NoError(t, s.Write(put("lost", 2)))

	broken = true
	if err := s.Mark(marker(2)); !errors.Is(err, errSync) {
		t.Fatalf("a mark that cannot be synced: %v, want errSync", err)
	}
	broken = false
	if err := s.Write(put("later", 3)); !errors.Is(err, errSync) {
		t.Errorf("a write after that: %v, want the error of before", err)
	}
	if err := s.Mark(marker(3)); !errors.Is(err, errSync) {
		t.Errorf("a mark after that: %v, want the error of before", err)
	}
	// The store can still be read.
	if _, _, err := s.Get([]byte("marked"), nil); err != nil {
		t.Errorf("a read after that: %v", err)
	}

	// After a crash, only the earlier marker and the writes before it remain.
	d.mu.Lock()
	left := newDisk(t, d.image.crash(rand.New(rand.NewPCG(1, 2)), losses["all that was not synced is lost"]))
	d.mu.Unlock()
	require.NoError(t, s.Close())
	s, err = openOn(left, asSkiffDoes, effectiveOptions(nil))
	require.NoError(t, err)
	defer s.Close()
	if m, err := s.Marker(); err != nil || m.Index != 1 {
		t.Errorf("the marker is at %d, %v, want 1", m.Index, err)
	}
	if _, _, err := s.Get([]byte("later"), nil); err != leveldb.ErrNotFound {
		t.Errorf("a write after the failure is there: %v, want ErrNotFound", err)
	}
}
