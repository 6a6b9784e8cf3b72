package cli

import (
	"bytes"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestCells(t *testing.T) {
	for want, got := range map[string]string{
		"-":        TimeCell(-1),
		"0s":       TimeCell(0),
		"1µs":      TimeCell(800),
		"123µs":    TimeCell(123_456 * time.Nanosecond),
		"12.3ms":   TimeCell(12_345 * time.Microsecond),
		"2m5s":     TimeCell(125_400 * time.Millisecond),
		"12":       NumberCell(12),
		"1000 B":   SizeCell(1000),
		"1.5 KiB":  SizeCell(1536),
		"1.0 MiB":  SizeCell(1 << 20),
		"64.0 MiB": SizeCell(64 << 20),
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if NumberCell(-1)+SizeCell(-1)+RateCell(-1) != "---" {
		t.Errorf("unknown number, size and rate: got %q, %q and %q, want a dash each",
			NumberCell(-1), SizeCell(-1), RateCell(-1))
	}
}

// Each table row is one line, even if a name contains line-ending characters.
func TestRowsAreLines(t *testing.T) {
	var out bytes.Buffer
	err := PrintRows(&out, "table", []string{"paris\r", "ro\nme", "Zürich \xff"}, "NAME\tSTATE",
		func(name string) string { return name + "\trunning" })
	want := "NAME         STATE\nparis\\r      running\nro\\nme       running\nZürich \\xff  running\n"
	if err != nil || out.String() != want {
		t.Errorf("%q, %v; want %q", out.String(), err, want)
	}
}

// A terminal would execute the C1 controls that another client has stored.
func TestJSONHasNoRawControls(t *testing.T) {
	const stored, want = "£\u009b2J\u0085\u00a0", `"£\u009b2J\u0085` + "\u00a0\""
	var out bytes.Buffer
	require.NoError(t, PrintJSON(&out, stored))

	w := NewRecordWriter(&out, "jsonl")
	require.NoError(t, w.Write(records.Record{Key: []byte(stored), KeyOnly: true}))
	require.NoError(t, w.Close())

	if got, want := out.String(), want+"\n"+`{"key":`+want+"}\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
