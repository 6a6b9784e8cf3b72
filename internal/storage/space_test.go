package storage

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The free space is smaller than levels 0 and 1. Their compaction must still run if it drops enough
// of them, because nothing else would ever free that space. Otherwise it must not start.
func TestCompactionLargerThanTheFreeSpace(t *testing.T) {
	deleteAll := func(s *smallStore, keys []string) { s.setAll(keys, nil) }
	deleteUnderSnapshot := func(s *smallStore, keys []string) *Snapshot {
		view, err := s.Snapshot()
		require.NoError(s.t, err)
		s.setAll(keys, nil)
		return view
	}

	for _, test := range []struct {
		name               string
		keySize, valueSize int
		change             func(s *smallStore, keys []string)
		freePercent        int64 // of the store's size
		fits               bool
	}{
		{"deleted values", 0, 4 << 10, deleteAll, 40, true},
		{"deleted long keys", 200, 0, deleteAll, 90, true},
		{"too little space for the tombstones", 200, 0, deleteAll, 50, false},
		{"live values", 0, 4 << 10, func(*smallStore, []string) {}, 90, false},
		{"too few deleted values", 0, 4 << 10, func(s *smallStore, keys []string) { s.setAll(keys[:len(keys)/2], nil) }, 60, false},
		{"an open snapshot", 0, 4 << 10, func(s *smallStore, keys []string) { deleteUnderSnapshot(s, keys) }, 90, false},
		{"values and tombstones in level 1", 0, 4 << 10, func(s *smallStore, keys []string) {
			slices.Sort(keys)
			defer deleteUnderSnapshot(s, keys[len(keys)/3:]).Release() // the first table stays live
			s.compactAll()
		}, 85, true},
	} {
		for how, compact := range map[string]func(*smallStore){
			"by itself": func(s *smallStore) { s.idle(time.Minute, false) },
			"on request": func(s *smallStore) {
				if err := s.CompactRange(util.Range{}); test.fits && err != nil || !test.fits && !errors.Is(err, errs.ErrNoSpace) {
					s.t.Errorf("CompactRange returned %v; want success: %t (otherwise ErrNoSpace)", err, test.fits)
				}
			},
		} {
			t.Run(test.name+"/"+how, func(t *testing.T) {
				withSmallStore(t, func(s *smallStore) {
					var keys []string
					for i := range 3 * smallTable / (test.keySize + test.valueSize) {
						keys = append(keys, "k"+string(s.noise(test.keySize+4)))
						s.set(keys[i], s.noise(test.valueSize))
					}
					s.compactAll()

					test.change(s, keys)
					synctest.Wait()
					capacity, before := s.DiskUsage()*(100+test.freePercent)/100, s.diskWrites()
					s.free = func() (int64, bool) { return capacity - s.DiskUsage(), true }

					compact(s)
					written := s.diskWrites() - before
					if test.fits {
						s.wantAtMost(s.live() + smallTable/8)
					} else if written > 0 {
						t.Errorf("the store wrote %d bytes, want none", written)
					}
				})
			})
		}
	}
}

// The estimate counts a live value once, so only the merge may copy it.
func TestMakeSpaceCopiesALargeValueOnce(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		s.set("deleted", s.noise(4*smallTable))
		s.set("live", s.noise(2*smallTable))
		s.compactAll()
		s.set("deleted", nil)
		const free = 4 * smallTable
		s.free = func() (int64, bool) { return free, true }
		before := s.diskWrites()
		require.NoError(t, s.makeSpace())
		if written := s.diskWrites() - before; written > free {
			t.Errorf("the store wrote %d bytes, want at most the %d that are free", written, free)
		}
		s.wantAtMost(s.live() + smallTable/8)
	})
}

// Deleted values that compress well are most of the entries' bytes, but little of the disk.
func TestMakeSpaceCountsStoredBytes(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		var deleted []string
		for i := range 24 {
			deleted = append(deleted, fmt.Sprintf("%02d/log", i))
			s.set(fmt.Sprintf("%02d/image", i), s.noise(2<<10))
			s.set(deleted[i], make([]byte, 12<<10))
		}
		s.compactAll()
		s.setAll(deleted, nil)
		free := s.live() * 4 / 5
		s.free = func() (int64, bool) { return free, true }
		s.wantNoWrite(func() { require.NoError(t, s.makeSpace()) })
	})
}

func (s *smallStore) wantNoWrite(during func()) {
	synctest.Wait() // for the flushes of earlier writes
	before := s.diskWrites()
	during()
	if written := s.diskWrites() - before; written > 0 {
		s.t.Errorf("the store wrote %d bytes, want none", written)
	}
}
