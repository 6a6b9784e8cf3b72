package diskspace

import (
	"math"
	"testing"
)

func TestBacklogLimit(t *testing.T) {
	const gib, state = 1 << 30, 200 << 30
	for _, test := range []struct {
		name  string
		space Report
		files int
		want  int64
	}{
		{name: "a quarter of the state", space: Report{Free: 999 * gib, Reserve: gib}, files: 9999, want: 50 * gib},
		{name: "half of the space above three reserves", space: Report{Free: 23 * gib, Reserve: gib}, files: 9999, want: 10 * gib},
		{name: "five groups share that", space: Report{Free: 23 * gib, Reserve: gib, Others: 4}, files: 9999, want: 2 * gib},
		{name: "three reserves", space: Report{Free: 3 * gib, Reserve: gib}, files: 9999, want: 0},
		{name: "without a reserve, 1 GiB stays free", space: Report{Free: 3 * gib}, files: 9999, want: gib},
		{name: "a huge reserve", space: Report{Free: 23 * gib, Reserve: math.MaxInt64 / 2}, files: 9999, want: 0},
		{name: "unknown free space", files: 9999, want: 0},
		{name: "few files of 64 MiB", space: Report{Free: 999 * gib, Reserve: gib}, files: 32, want: 2 * gib},
	} {
		if got := test.space.BacklogLimit(state, test.files); got != test.want {
			t.Errorf("%s: got %d bytes, want %d", test.name, got, test.want)
		}
	}
}
