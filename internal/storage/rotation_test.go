package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A crash after any change to the disk, including each step of a rotation, keeps all marked entries.
func TestCrashDuringManifestRotation(t *testing.T) {
	testmode.OnlyFull(t)
	for limit, entries := range map[int64]uint64{1: 120, 200: 120, 2000: 400} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			if limit > 1 {
				testmode.OnlyDeep(t)
			}

			h := histories()["many journals"]
			rotating := func(d *disk) storage.Storage { return &crashSafeStorage{Files: d, manifestLimit: limit} }
			d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
			marks := h.run(t, d, rotating, entries)
			if len(marks) == 0 {
				t.Fatal("the history marked no entry")
			}

			current := map[storage.FileDesc]bool{}
			d.eachCrash(rand.New(rand.NewPCG(1, 2)), len(d.changes), func(moment int, loss string, left image) bool {
				if !left.meta.Zero() {
					current[left.meta] = true
				}

				applied, err := h.check(t, left, rotating)
				if err != nil {
					t.Fatalf("crash after %d of %d changes, %s: %v", moment, len(d.changes), loss, err)
				}
				for _, m := range marks {
					if m.moment <= moment && m.index > applied.Index {
						t.Fatalf("crash after %d of %d changes, %s: applied up to %d, marked at %d",
							moment, len(d.changes), loss, applied.Index, m.index)
					}
				}
				return true
			})

			t.Logf("%d changes, %d rotations", len(d.changes), len(current)-1)
			if len(current) < 2 {
				t.Errorf("the crashes saw %d manifests, want at least 2: without a rotation, nothing was tested",
					len(current))
			}
		})
	}
}

// The manifest stays short, also if its records span blocks.
func TestManifestIsBounded(t *testing.T) {
	testmode.OnlyFull(t)
	const limit, rounds = 1 << 20, 200
	d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
	o := &opt.Options{WriteBuffer: 64 << 10, MaxManifestFileSize: limit}
	db, err := OpenDB(d, "", o)
	require.NoError(t, err)

	key := bytes.Repeat([]byte("k"), 20<<10)
	for i := range rounds {
		require.NoError(t, db.Put(key, fmt.Append(nil, i), nil))
		require.NoError(t, db.CompactRange(util.Range{}))
	}
	require.NoError(t, db.Close())

	size := 0
	for fd, f := range d.image.files {
		if fd.Type == storage.TypeManifest && !f.removed {
			size += len(f.data)
		}
	}
	if size > 2*limit {
		t.Errorf("the manifests have %d bytes, want at most %d", size, 2*limit)
	}

	db, err = OpenDB(d, "", o)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	if got, err := db.Get(key, nil); err != nil || string(got) != fmt.Sprint(rounds-1) {
		t.Errorf("after reopening: got %q, %v, want %d", got, err, rounds-1)
	}
}
