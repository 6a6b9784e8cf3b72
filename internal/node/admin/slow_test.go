package admin

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/latency"
)

func TestCommitTime(t *testing.T) {
	type links = map[string]time.Duration
	for _, test := range []struct {
		name   string
		voters int
		paces  map[string]Pace
		want   time.Duration
	}{
		{"the faster follower counts", 3, map[string]Pace{"a": {Links: links{"b": 2, "c": 5}}, "b": {Disk: 9}, "c": {Disk: 1}}, 6},
		{"the leader syncs in parallel", 3, map[string]Pace{"a": {Disk: 7, Links: links{"b": 2}}, "b": {Disk: 1}}, 7},
		{"five voters need two followers", 5, map[string]Pace{"a": {Links: links{"b": 1, "c": 4, "d": 8}}, "b": {}, "c": {}, "d": {}}, 4},
		{"a lagging follower does not count", 3, map[string]Pace{"a": {Links: links{"b": 1, "c": 4}}, "c": {}}, 4},
		{"nor does one without a known link", 3, map[string]Pace{"a": {Links: links{"c": 4}}, "b": {}, "c": {}}, 4},
		{"no quorum", 4, map[string]Pace{"a": {Links: links{"b": 1}}, "b": {}}, latency.Never},
	} {
		if got := commitTime("a", test.paces, test.voters); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}
