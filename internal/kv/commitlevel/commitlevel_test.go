package commitlevel

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// cluster consists of the voters a1, a2, b and c in the zones a, b and c, the voter x without a
// zone, and the standby s in zone d. Zones a and b are in region eu, c in us, and d in asia.
var cluster = []Member{
	{"a1", "a", "eu", true},
	{"a2", "a", "eu", true},
	{"b", "b", "eu", true},
	{"c", "c", "us", true},
	{"x", "", "", true},
	{"s", "d", "asia", false},
}

func TestCheck(t *testing.T) {
	for _, test := range []struct {
		name string
		goal Goal
		has  string
		want string // Reply.Missing, followed by Reply.Never
	}{
		{"nothing more than the commit", Goal{}, "", ""},
		{"all voters", Goal{All: true}, "a1 a2 b c x", ""},
		{"all but one", Goal{All: true}, "a1 a2 b x", "c"},
		{"a standby that is named", Goal{All: true, Members: []string{"s"}}, "a1 a2 b c x", "s"},
		{"one member", Goal{Members: []string{"s"}}, "s", ""},
		{"a stranger", Goal{Members: []string{"t"}}, "a1 t", "t not a member"},
		{"two zones", Goal{Zones: 2}, "a2 c", ""},
		{"one of two zones", Goal{Zones: 2}, "a1 a2 x s", "b c"},
		{"three of four zones", Goal{Zones: 4}, "a1 b c s", "there are voters in 3 zones, and not in 4"},
		{"a named standby counts", Goal{Zones: 4, Members: []string{"s"}}, "a1 b c s", ""},
		{"two regions", Goal{Regions: 2}, "b c", ""},
		{"one of two regions", Goal{Regions: 2}, "a1 a2 b x s", "c"},
		{"two of three regions", Goal{Regions: 3}, "a1 c s", "there are voters in 2 regions, and not in 3"},
		{"a named standby counts for its region", Goal{Regions: 3, Members: []string{"s"}}, "a1 c s", ""},
		{"three zones in two regions", Goal{Zones: 3, Regions: 2}, "a1 c", "b"},
	} {
		has := strings.Fields(test.has)
		r := test.goal.Check(cluster, func(a string) bool { return slices.Contains(has, a) })
		got := strings.TrimSpace(strings.Join(r.Missing, " ") + " " + r.Never)
		if got != test.want || r.Reached != (test.want == "") {
			t.Errorf("%s: reached %v, missing %q, want %q", test.name, r.Reached, got, test.want)
		}
	}
}

// Await returns as soon as the goal is reached, and leaves no goroutine behind.
func TestAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ask := func(ctx context.Context, address string) error {
			wait := map[string]time.Duration{"a1": 1, "a2": 2, "b": 3, "c": time.Hour}[address]
			if address == "x" {
				return errors.New("unreachable")
			}
			select {
			case <-time.After(wait * time.Second):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		begun := time.Now()
		if r := (Goal{Zones: 2}).Await(t.Context(), cluster, ask); !r.Reached || time.Since(begun) != 3*time.Second {
			t.Errorf("got %+v after %v, want Reached after 3s", r, time.Since(begun))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if r := (Goal{All: true}).Await(ctx, cluster, ask); r.Reached || !slices.Equal(r.Missing, []string{"c", "x"}) {
			t.Errorf("got %+v, want not reached, with c and x missing", r)
		}
	})
}
