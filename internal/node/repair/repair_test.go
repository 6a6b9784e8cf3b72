package repair

import (
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
)

func TestCovers(t *testing.T) {
	for name, test := range map[string]struct {
		index, first, last, reached uint64
		want                        bool
	}{
		"within the log":                      {50, 40, 60, 55, true},
		"right before the log":                {39, 40, 60, 55, true},
		"a gap before the log":                {38, 40, 60, 55, false},
		"after the log":                       {90, 40, 60, 55, true},
		"no log, as far as the old state":     {55, 0, 0, 55, true},
		"no log, and behind the old state":    {54, 0, 0, 55, false},
		"the log ends before the old state":   {50, 40, 52, 55, false},
		"the old state's position is unknown": {50, 40, 60, 0, true},
	} {
		if got := covers(test.index, test.first, test.last, test.reached); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// The scrubber returns to the old tables even if new tables appear faster than it reads them.
func TestScrubReturnsToOldTables(t *testing.T) {
	tables := []storage.Table{{Number: 3}, {Number: 5}}
	var read []int64
	var last, end int64
	for range 5 {
		var table storage.Table
		table, end = nextTable(tables, last, end)
		last, read = table.Number, append(read, table.Number)
		newest := tables[len(tables)-1].Number
		tables = append(tables, storage.Table{Number: newest + 1}, storage.Table{Number: newest + 2})
	}
	if want := []int64{3, 5, 3, 5, 6}; !slices.Equal(read, want) {
		t.Errorf("read %v, want %v", read, want)
	}
}
