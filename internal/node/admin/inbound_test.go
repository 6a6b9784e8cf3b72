package admin

import (
	"slices"
	"testing"
)

// The leader steps down only if a majority cannot connect to it, and one of those voters can
// connect to enough voters for a quorum.
func TestSuccessor(t *testing.T) {
	for _, test := range []struct {
		name    string
		voters  int
		answers []connections // from the followers; the leader is a
		want    string
	}{
		{"all can connect", 3, []connections{{"b", []string{"a", "c"}}, {"c", []string{"a", "b"}}}, ""},
		{"nobody can connect to the leader", 3, []connections{{"b", []string{"c"}}, {"c", nil}}, "b"},
		{"one cannot connect", 3, []connections{{"b", []string{"c"}}, {"c", []string{"a", "b"}}}, ""},
		{"one cannot connect, and the other one is down or of an earlier version", 3, []connections{{"b", []string{"c"}}}, ""},
		{"nobody can connect to anybody", 3, []connections{{"b", nil}, {"c", nil}}, ""},
		{"the best of five", 5, []connections{
			{"b", []string{"c", "d"}},
			{"c", []string{"b", "d", "e"}},
			{"d", []string{"b", "c"}},
			{"e", []string{"a", "b", "c", "d"}},
		}, "c"},
		{"half of four", 4, []connections{{"b", []string{"c", "d"}}, {"c", []string{"b", "d"}}, {"d", []string{"a", "b", "c"}}}, ""},
	} {
		by := blockedMajority("a", test.voters, test.answers)
		if got := successor(by, test.voters, test.answers); got != test.want {
			t.Errorf("%s: %q instead of a, whom %v cannot reach; want %q", test.name, got, by, test.want)
		}
		if !slices.IsSorted(by) {
			t.Errorf("%s: %v is not sorted", test.name, by)
		}
	}
}
