package membership

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestDecideSuccessors(t *testing.T) {
	const stranger = "/ip4/10.9.9.9/tcp/9490"
	own, other := wire.ClusterID{1}, wire.ClusterID{2}
	descendant := []string{wire.ClusterID{3}.String(), own.String()}
	servers := serversOf(addrA, addrB, addrC)
	servers[2].Suffrage = raft.Nonvoter

	copied := wire.Incarnation{7} // the directory of another member
	hasOtherDirectory := func(h Hello) bool { return h.Incarnation == copied }

	for name, test := range map[string]struct {
		known  []string
		answer Hello
		want   []string
	}{
		"a recovered voter": {
			answer: Hello{Address: addrB, Cluster: other, Ancestors: descendant},
			want:   []string{addrB},
		},
		"a recovered replica": {
			answer: Hello{Address: addrC, Cluster: other, Ancestors: descendant, RecoveredFrom: descendant},
			want:   []string{addrC},
		},
		"a restore at a replica's address": {
			answer: Hello{Address: addrC, Cluster: other, Ancestors: descendant},
		},
		"a recovered copy at a replica's address": {
			answer: Hello{
				Address:       addrC,
				Incarnation:   copied,
				Cluster:       other,
				Ancestors:     descendant,
				RecoveredFrom: descendant,
			},
		},
		"a recovered replica that has not served": {
			answer: Hello{Address: addrC, Cluster: other, RecoveredFrom: descendant},
		},
		"a voter that has joined": {
			answer: Hello{Address: addrB, Cluster: other, Ancestors: descendant, Joined: true},
			want:   []string{addrB},
		},
		"a replica that has joined": {
			answer: Hello{Address: addrC, Cluster: other, Ancestors: descendant, RecoveredFrom: descendant, Joined: true},
		},
		"not a member":              {answer: Hello{Address: stranger, Cluster: other, Ancestors: descendant}},
		"no longer a member":        {known: []string{stranger}, answer: Hello{Address: addrB, Cluster: own}},
		"an unrelated cluster":      {answer: Hello{Address: addrB, Cluster: other, Ancestors: descendant[:1]}},
		"emptied":                   {known: []string{addrB}, answer: Hello{Address: addrB}, want: []string{addrB}},
		"its old directory is back": {known: []string{addrB}, answer: Hello{Address: addrB, Cluster: own}},
		"silent, and another is empty": {
			known:  []string{addrB},
			answer: Hello{Address: addrC},
			want:   []string{addrB},
		},
		"recovered again, or downgraded to 0.19.0": {
			known:  []string{addrB},
			answer: Hello{Address: addrB, Cluster: other},
			want:   []string{addrB},
		},
	} {
		got, _ := decideSuccessors(own, servers, test.known, []Hello{test.answer}, hasOtherDirectory)
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// newWorldWithSuccessor returns a world in which addrB serves a cluster that was recovered from own.
func newWorldWithSuccessor(t *testing.T) (w *world, own wire.ClusterID) {
	t.Helper()
	own = wire.ClusterID{1}
	w = newWorld(t)
	w.hasLog(3)
	w.identity.ClusterID = own.String()
	w.hellos[addrB] = Hello{Address: addrB, Cluster: wire.ClusterID{2}, Ancestors: []string{own.String()}}
	return w, own
}

// A node with a full disk is superseded too, and stores its successor later.
func TestSupersededWithFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorldWithSuccessor(t)
		m := w.open(Config{})

		w.full = true
		w.run(m, time.Minute)
		if err := m.Bootstrapper.Problem(); !errors.Is(err, errs.ErrPeersDisagree) || m.MayLead() == nil {
			t.Errorf("got the problem %v and MayLead %v, want ErrPeersDisagree and an error", err, m.MayLead())
		}

		w.full = false
		delete(w.hellos, addrB)
		w.run(m, time.Minute)
		if got := w.Identity().SupersededBy; got != addrB {
			t.Errorf("got the stored successor %q, want %q", got, addrB)
		}
	})
}

// A node that is not superseded yet receives entries while it asks. If the successor's removal is among
// them, no member is ahead any more, and only the node's own configuration shows the removal.
func TestRemovalThatArrivesDuringTheCheckCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, own := newWorldWithSuccessor(t)
		w.hellos[addrC] = Hello{Address: addrC, Cluster: own, Members: []string{addrA, addrC}}
		w.compared = &Comparison{Applied: Entry{Index: 4, Term: 1}}
		w.comparing = func() {
			require.NoError(t, w.log.StoreLog(&raft.Log{Index: 4, Term: 1, Type: raft.LogNoop}))
			w.servers = serversOf(addrA, addrC)
		}
		m := w.open(Config{})

		m.checkSuccessors(t.Context(), threeAddrs)
		require.NoError(t, m.superseded())
	})
}

// An initial member has no admission entry, so the handshakes tell which directory was its own.
func TestDirectoryOfInitialMemberIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorldWithSuccessor(t)
		detector := w.open(Config{}).RollbackDetector
		own, copied := wire.Incarnation{1}, wire.Incarnation{2}
		detector.recordPeerStart(addrB, own, wire.Start{Number: 1})

		for incarnation, want := range map[wire.Incarnation]bool{own: false, copied: true} {
			if got := detector.hasOtherDirectory(Hello{Address: addrB, Incarnation: incarnation}); got != want {
				t.Errorf("directory %v: got another directory %t, want %t", incarnation, got, want)
			}
		}
	})
}

// A cluster that yields to this node cannot remove it, so the warning must name that condition.
func TestClaimAdvisesLeaveOnlyIfPossible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ancestor, unrelated := wire.ClusterID{2}, wire.ClusterID{3}
		w := newWorld(t)
		w.hasLog(3)
		w.identity.RecoveredFrom = ancestor.String()
		m := w.open(Config{})

		for other, want := range map[wire.ClusterID]bool{ancestor: true, unrelated: false} {
			err := m.Bootstrapper.claimError(addrB, other)
			got := strings.Contains(err.Error(), "If they still serve")
			if got != want || !strings.Contains(err.Error(), "skiff leave") {
				t.Errorf("cluster %s: got %v, want advice to leave (with a condition: %t)", other, err, want)
			}
		}
	})
}
