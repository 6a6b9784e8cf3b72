package main

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/golang/snappy"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestDocumentsAreAsTheReportSays(t *testing.T) {
	pool, compressed := newDocumentPool(documentSize), 0
	for i, doc := range pool {
		if len(doc) != documentSize || !json.Valid(doc) {
			t.Fatalf("document %d has %d bytes, want valid JSON of %d bytes:\n%s", i, len(doc), documentSize, doc)
		}
		compressed += len(snappy.Encode(nil, doc))
	}

	if got := float64(len(pool)*documentSize) / float64(compressed); math.Abs(got-3.4) > 0.05 {
		t.Errorf("the documents compress %.2f:1, want 3.4:1", got)
	}
}

func TestLargeDocumentIsCompressibleJSON(t *testing.T) {
	doc := largeJSON.load(1<<20, 0 /* stored */, nil).values[0]
	compressed := len(snappy.Encode(nil, doc))
	if len(doc) != 1<<20 || !json.Valid(doc) || compressed > len(doc)/3 {
		t.Errorf("got %d bytes that compress to %d, want 1 MiB of valid JSON that compresses to a third",
			len(doc), compressed)
	}
}

// keyRecorder is a single member that counts the puts of each key.
type keyRecorder struct {
	client
	mu   sync.Mutex
	puts map[string]int
}

func (*keyRecorder) leads() bool { return true }

func (r *keyRecorder) put(key, _ []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.puts[string(key)]++
	return nil
}

func TestKeysOfDocumentRun(t *testing.T) {
	skipWithoutProc(t)
	const stored, puts, largePuts = 80 * documentsPerMiB, 96 * documentsPerMiB, 96
	for docCase, want := range map[documentCase]struct{ keys, puts int }{
		ascendingKeys:     {keys: stored + puts, puts: stored + puts},
		uniformOverwrites: {keys: stored, puts: stored + puts},
		largeAscending:    {keys: stored + largePuts, puts: stored + largePuts},
		largeOverwrites:   {keys: stored + 16, puts: stored + largePuts},
		largeJSON:         {keys: stored + largePuts, puts: stored + largePuts},
	} {
		member := &keyRecorder{puts: map[string]int{}}
		run := documentRun{Dir: t.TempDir(), Case: docCase, StoredMiB: 80}
		_, err := run.measure(&cluster{members: []client{member}})
		require.NoError(t, err)

		total := 0
		for i := range want.keys {
			total += member.puts[string(appendKey(nil, i))]
		}
		if len(member.puts) != want.keys || total != want.puts {
			t.Errorf("%s: got %d keys, and %d puts of the first %d; want only those keys, with %d puts",
				docCase, len(member.puts), total, want.keys, want.puts)
		}
	}
}

// 1.2 MiB of puts stay in goleveldb's memtable, so each byte is written once, to the journal.
func TestCostOfDocumentRun(t *testing.T) {
	skipWithoutProc(t)
	run, c := documentRun{Dir: t.TempDir(), Case: ascendingKeys, StoredMiB: 1}, &cluster{}
	require.NoError(t, openGoleveldb(run.Dir, c))
	defer func() { require.NoError(t, c.close()) }()

	cost, err := run.measure(c)
	require.NoError(t, err)
	if math.Abs(cost.WrittenPerMiB-1) > 0.05 {
		t.Errorf("got %.2f MiB written per MiB, want 1: the load must not count", cost.WrittenPerMiB)
	}
	if cost.PutsPerSecond <= 0 || cost.DiskBytes <= 0 || cost.PeakMemoryBytes <= 0 {
		t.Errorf("got %+v, want a rate, disk space and memory", cost)
	}
}

func skipWithoutProc(t *testing.T) {
	t.Helper()
	if ownPeak() == 0 {
		t.Skip("needs /proc")
	}
}

func TestSystemsOfDocuments(t *testing.T) {
	for args, want := range map[string][]string{
		"":                                       {"skiff-dial", "etcd", "goleveldb-tuned"},
		"-baseline HEAD":                         {"skiff-dial", "baseline-dial"},
		"-baseline HEAD -systems baseline,skiff": {"skiff", "baseline"},
	} {
		c, err := parse(strings.Fields("-parts documents " + args))
		require.NoError(t, err)
		if got := c.documentSystems(); !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", args, got, want)
		}
	}
}

func TestSelectedDocumentCases(t *testing.T) {
	for args, want := range map[string][]documentCase{
		"":                          documentCases,
		"-workloads JSON":           {largeJSON},
		"-callers 64":               {ascendingKeys, uniformOverwrites},
		"-workloads ^1.*ascending.": {largeAscending, largeJSON},
	} {
		c, err := parse(strings.Fields("-parts documents " + args))
		require.NoError(t, err)
		if got := c.selectedDocumentCases(); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", args, got, want)
		}
	}
}

func TestReportOfDocuments(t *testing.T) {
	series := func(docCase documentCase, system string, cpu ...float64) documentSeries {
		s := documentSeries{Case: docCase, System: system}
		for _, millis := range cpu {
			s.Runs = append(s.Runs, documentCost{1000, millis, 4, 200e6, 100e6})
		}
		return s
	}
	r := results{Documents: &documentsResult{
		StoredMiB: 320,
		Baseline:  "abc",
		Series: []documentSeries{
			series(ascendingKeys, "skiff", 10, 11, 12, 12, 13, 20),
			series(ascendingKeys, "baseline", 20, 22, 24, 24, 26, 40),
			series(uniformOverwrites, "skiff", 9, 9, 9, 9, 9, 9),
			series(uniformOverwrites, "baseline", 10, 10, 10, 10, 10, 12),
		},
	}}

	text := strings.Join(strings.Fields(report(r)), " ")
	for _, want := range []string{
		"takes 384 MiB of puts. The figures are medians of 6 runs",
		"| ascending keys | Skiff | 1,000 (1,000–1,000) | 12.0 (10.0–20.0) | 4.00 (4.00–4.00) | 200 (200–200) |",
		"| ascending keys | Skiff ÷ baseline, abc | 1.00 (1.00–1.00) | 0.50 (0.50–0.50) |",
		"| uniform overwrites | Skiff ÷ baseline, abc | 1.00 (1.00–1.00) | 0.90 (0.75–0.90) |",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}
}
