package storage

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The list follows flushes, compactions, moves between levels, rotations and restarts.
func TestTablesAreThoseOfGoleveldb(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlives Close by a second
		dir := t.TempDir()
		o := &opt.Options{WriteBuffer: 4 << 10, CompactionTableSize: 1 << 10, CompactionTotalSize: 1 << 10, MaxManifestFileSize: 1}
		random := rand.New(rand.NewPCG(1, 1))
		for range 3 {
			s, err := openDir(dir, o)
			require.NoError(t, err)
			defer s.Close() // after a failure
			for range 200 {
				write(t, s, func(b *Batch) {
					b.Put(rowKey(random.IntN(1000)), jsonRow(random), 1)
					b.Delete(rowKey(random.IntN(1000)))
				})
				wantTablesOfGoleveldb(t, s)
			}
			require.NoError(t, s.Close())

			s, err = OpenReadOnly(dir, o)
			require.NoError(t, err)
			defer s.Close()
			wantTablesOfGoleveldb(t, s)
			require.NoError(t, s.Close())
		}
	})
}

// An import adds its tables by a transaction, and not by flushes.
func TestTablesOfAnImportAreThoseOfGoleveldb(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Second) }) // see TestTablesAreThoseOfGoleveldb
		stream := bytes.NewReader(export(t, sampleStore(t, ""), 1<<20))
		s, err := Import(t.Context(), NewMemoryRoot(), "", &opt.Options{WriteBuffer: 128}, stream, sampleMarker)
		require.NoError(t, err)
		defer s.Close()
		wantTablesOfGoleveldb(t, s)
		if len(s.Tables()) == 0 {
			t.Error("the import has written no table")
		}
	})
}

func wantTablesOfGoleveldb(t *testing.T, s *Store) {
	t.Helper()
	synctest.Wait() // for the compactions
	text, err := s.GetProperty("leveldb.sstables")
	require.NoError(t, err)
	var want []Table
	level := -1
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "--- level ") {
			level++
			continue
		}
		table := Table{Level: level}
		_, err := fmt.Sscanf(line, "%d:%d[", &table.Number, &table.Size)
		require.NoError(t, err)
		want = append(want, table)
	}
	slices.SortFunc(want, func(a, b Table) int { return cmp.Compare(a.Number, b.Number) })
	if got := s.Tables(); !slices.Equal(got, want) {
		t.Fatalf("the tables are %v, want %v", got, want)
	}
}

// tinyTableOptions makes compactions write one table for each row, and leave them all in level 1.
func tinyTableOptions() *opt.Options {
	o := Defaults()
	o.BlockSize = 1
	o.CompactionTableSize = 1
	o.WriteBuffer = 64 << 10
	return o
}

// writeCompactedRows writes the rows from 0 to rows-1, and compacts them into tables.
func writeCompactedRows(t testing.TB, s *Store, rows int) {
	t.Helper()
	s.reclaimer.running.Store(true) // no survey may run beside a measurement
	write(t, s, func(b *Batch) {
		for i := range rows {
			b.Put(rowKey(i), []byte("value"), 1)
		}
	})
	// CompactRange can miss a full write buffer if the next one is empty.
	write(t, s, func(b *Batch) { b.Put(rowKey(0), []byte("value"), 2) })
	require.NoError(t, s.db.CompactRange(util.Range{}))
}

// bytesAllocatedBy returns the least of three runs, because other goroutines allocate too.
func bytesAllocatedBy(work func()) uint64 {
	var runs []uint64
	for range 3 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		work()
		runtime.ReadMemStats(&after)
		runs = append(runs, after.TotalAlloc-before.TotalAlloc)
	}
	return slices.Min(runs)
}

func TestListingTablesAllocatesLittle(t *testing.T) {
	const tables = 500
	s, err := OpenMemory(tinyTableOptions())
	require.NoError(t, err)
	defer s.Close()
	writeCompactedRows(t, s, tables)
	if got := len(s.Tables()); got != tables {
		t.Fatalf("got %d tables, want %d", got, tables)
	}
	if got := bytesAllocatedBy(func() { s.Tables() }) / tables; got > 100 {
		t.Errorf("the list allocates %d bytes per table, want at most 100", got)
	}
}
