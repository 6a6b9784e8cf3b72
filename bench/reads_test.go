package main

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// readRecorder is a single member that records the first key of each read.
type readRecorder struct {
	client
	read map[string]bool
}

func (r readRecorder) get(key []byte, _ freshness) error {
	r.read[string(key)] = true
	return nil
}

func (r readRecorder) scan(first, _ []byte) (int, error) {
	r.read[string(first)] = true
	return documentsPerMiB, nil
}

func TestKeysOfDocumentReads(t *testing.T) {
	const stored = 320 * documentsPerMiB
	for name, want := range map[string]struct{ keys, stride int }{
		"get of a document, cached":        {keys: 512, stride: 1},
		"get of a document, not cached":    {keys: stored / 5, stride: 5},
		"scan of 64 documents, cached":     {keys: 8, stride: 64},
		"scan of 64 documents, not cached": {keys: 320, stride: 64},
	} {
		w, err := workloadNamed(name)
		require.NoError(t, err)
		member := readRecorder{read: map[string]bool{}}
		op, err := w.prepare(&setup{members: []client{member}, keys: stored})
		require.NoError(t, err)
		for range stored {
			require.NoError(t, op(&worker{}))
		}

		found := 0
		for i := range want.keys {
			if member.read[string(appendKey(nil, i*want.stride))] {
				found++
			}
		}
		if found != want.keys || len(member.read) != want.keys {
			t.Errorf("%s: read %d keys, and %d of the expected ones; want %+v", name, len(member.read), found, want)
		}
	}
}

func TestReportOfReads(t *testing.T) {
	c := steadyCase("get of a document, cached", map[string]float64{"skiff": 400, "etcd": 100, "baseline": 800})
	for i, m := range c.Systems {
		c.Systems[i].CPUSeconds = 0.01 / m.Rates[0]
	}
	r := results{Reads: &throughputResult{Keys: 320 * documentsPerMiB, Baseline: "abc", Cases: []caseResult{c}}}

	text := strings.Join(strings.Fields(report(r)), " ")
	for _, want := range []string{
		"holds 320 MiB of JSON documents",
		"| case | callers | Skiff | etcd | Skiff ÷ etcd | Skiff ÷ abc |",
		"| get of a document, cached | 1 | 400 | 100 | 4.00 (4.00–4.00) | 0.50 (0.50–0.50) |",
		"| get of a document, cached | 1 | 25.0 | 100 | 0.25 | 2.00 |",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}
}
