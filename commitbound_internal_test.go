package skiff

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

// The leader's commit index refers to the leader's log. A follower must not commit beyond the last
// entry that is known to match: later entries in its own log may be stale.
func TestFollowerCommitsOnlyMatchingEntries(t *testing.T) {
	for _, test := range []struct {
		name     string
		matching uint64      // the follower's log matches up to here, and is stale after it
		install  uint64      // index of a snapshot that is then installed; 0: none
		prev     uint64      // the request's previous index
		entries  []*raft.Log // the request's entries
		commit   uint64      // the leader's commit index in the request
		want     uint64
	}{
		{"no entries, after an installed state", 5, 10, 10, nil, 12, 10},
		{"no entries, after the matching entries", 5, 0, 5, nil, 8, 5},
		{"duplicate entries", 8, 0, 5, history(agreed, 6, 8), 10, 8},
		{"entries beyond the commit index", 8, 0, 5, history(agreed, 6, 8), 7, 7},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				const last = 14
				net := memnet.New()
				f := newFollower(t, net, "")
				s := newScripted(t, net, max(test.install, 1))
				if !s.append(t, 5, storage.Position{}, 5, append(history(agreed, 1, test.matching), history(stale, test.matching+1, last)...)...) {
					t.Fatal("the first entries are refused")
				}
				if test.install > 0 {
					s.sendState(t)
				}
				if !s.append(t, 6, storage.Position{Index: test.prev, Term: agreed(test.prev).Term}, test.commit, test.entries...) {
					t.Fatal("the request is refused")
				}
				if got := f.raft.CommitIndex(); got != max(test.want, test.install) {
					t.Errorf("commit index %d, want %d", got, test.want)
				}

				if !s.appendAgreed(t, test.want+1, last) {
					t.Fatal("the right entries are refused")
				}
				noError(t, f.m.waitApplied(t.Context(), last))
				right := freshMachine(t)
				right.results(t, history(agreed, 1, last)...)
				if got, want := contents(t, f.m.Store()), contents(t, right.Store()); !slices.Equal(got, want) {
					t.Errorf("the state is %q, want %q", got, want)
				}
			})
		})
	}
}
