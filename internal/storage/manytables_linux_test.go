package storage

import (
	"runtime"
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// BenchmarkManyTables reports the median CPU time of each step with 2,000 and with 20,000 tables,
// and their ratio. Linear work has a ratio of about 10, and quadratic work of about 100. With tables
// of the default size, the states would have 16 and 160 GiB. Use -benchtime 9x.
func BenchmarkManyTables(b *testing.B) {
	few := newTinyTables(b, 2_000)
	many := newTinyTables(b, 20_000)
	for b.Loop() {
		few.runSteps(b)
		many.runSteps(b)
	}
	for step := range few.millis {
		b.ReportMetric(few.median(step), step+"-2k-ms")
		b.ReportMetric(many.median(step), step+"-20k-ms")
		b.ReportMetric(many.median(step)/few.median(step), step+"-ratio")
	}
}

// tinyTables is a closed store in memory with one row per table, and its measurements.
type tinyTables struct {
	files  Files
	tables int
	millis map[string][]float64 // CPU time of each run, by step
}

func newTinyTables(b *testing.B, tables int) *tinyTables {
	files := newMemoryFiles()
	s, err := openFiles(files, "memory", tinyTableOptions())
	require.NoError(b, err)
	writeCompactedRows(b, s, tables)
	if got := len(s.Tables()); got != tables {
		b.Fatalf("got %d tables, want %d", got, tables)
	}
	require.NoError(b, s.Close())
	return &tinyTables{files: files, tables: tables, millis: map[string][]float64{}}
}

// runSteps measures one life of the store.
func (m *tinyTables) runSteps(b *testing.B) {
	var s *Store
	m.measure(b, "start", func() (err error) {
		s, err = openFiles(m.files, "memory", tinyTableOptions())
		return err
	})
	m.measure(b, "scrub", func() error { return s.Scrub(b.Context(), s.Tables()[0]) })
	survey := func() error {
		_, err := s.survey(0)
		return err
	}
	m.measure(b, "first-survey", survey) // reads each table
	m.measure(b, "later-survey", survey)
	m.measure(b, "stats", func() error { return s.Stats(new(leveldb.DBStats)) })
	scanRows(b, s, m.tables) // fills the block cache
	m.measure(b, "stop", s.Close)
}

func (m *tinyTables) measure(b *testing.B, step string, work func() error) {
	runtime.GC() // a step must not pay for the garbage of earlier ones
	before := processNanos(b)
	require.NoError(b, work())
	m.millis[step] = append(m.millis[step], float64(processNanos(b)-before)/1e6)
}

func (m *tinyTables) median(step string) float64 {
	sorted := slices.Sorted(slices.Values(m.millis[step]))
	return sorted[len(sorted)/2]
}
