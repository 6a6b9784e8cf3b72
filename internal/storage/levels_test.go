package storage

import (
	"math"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
)

// The smaller level 1 applies only if the user has not chosen the sizes of the levels. The deeper
// levels keep the sizes that existing stores have.
func TestLevelSizes(t *testing.T) {
	changed := func(change func(*opt.Options)) *opt.Options {
		o := Defaults()
		change(o)
		return o
	}
	for _, test := range []struct {
		name    string
		user    *opt.Options
		wantMiB [3]int // levels 1 to 3
	}{
		{"no options", nil, [3]int{32, 640, 6400}},
		{"a fixed block cache", WithBlockCache(nil, 1<<20), [3]int{32, 640, 6400}},
		{"another block size", changed(func(o *opt.Options) { o.BlockSize = 4 << 10 }), [3]int{32, 640, 6400}},
		{"goleveldb's defaults", &opt.Options{}, [3]int{100, 1000, 10_000}},
		{
			"the user's size",
			changed(func(o *opt.Options) { o.CompactionTotalSize = 20 << 20 }),
			[3]int{200, 2000, 20_000},
		},
		{
			"the user's multiplier",
			changed(func(o *opt.Options) { o.CompactionTotalSizeMultiplier = 20 }),
			[3]int{128, 2560, 51_200},
		},
		{
			"the user's multiplier for level 1",
			changed(func(o *opt.Options) { o.CompactionTotalSizeMultiplierPerLevel = []float64{0, 10} }),
			[3]int{64, 640, 6400},
		},
	} {
		o := effectiveOptions(test.user)
		var gotMiB [3]int
		for i := range gotMiB {
			gotMiB[i] = int(math.Round(float64(o.GetCompactionTotalSize(i+1)) / (1 << 20)))
		}
		if gotMiB != test.wantMiB {
			t.Errorf("%s: the levels have %v MiB, want %v", test.name, gotMiB, test.wantMiB)
		}
	}
}
