package membership

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
)

func TestRelate(t *testing.T) {
	entry := &raft.Log{Index: 5, Term: 2, Data: []byte("a"), Extensions: []byte("time")}
	content := func(change func(*raft.Log)) *raft.Log {
		other := *entry
		change(&other)
		return &other
	}
	mine := Entry{Index: 5, Term: 2, Sum: sumOf(entry)}
	for _, test := range []struct {
		name string
		e    Entry
		last uint64
		have *raft.Log
		want Relation
	}{
		{"the same", mine, 9, entry, Same},
		{"a later end", mine, 5, entry, Same},
		{"another term", mine, 9, content(func(l *raft.Log) { l.Term = 3 }), Other},
		{"other data in the same term", mine, 9, content(func(l *raft.Log) { l.Data = []byte("b") }), Other},
		{"the same data at another time", mine, 9, content(func(l *raft.Log) { l.Extensions = nil }), Other},
		{"its content is not known", Entry{Index: 5, Term: 2}, 9, entry, Same},
		{"the log ends before", mine, 4, nil, Missing},
		{"the log begins after", mine, 9, nil, Unknown},
	} {
		if got := relate(test.e, test.last, test.have); got != test.want {
			t.Errorf("%s: %v, want %v", test.name, got, test.want)
		}
	}
}

// A node follows only leaders that have its last applied entry. It stops only if a leader that
// lacks the entry has a majority.
func TestMayFollow(t *testing.T) {
	for _, test := range []struct {
		name          string
		answer        *Comparison
		follows, ends bool
		term          uint64 // the leader's term; the entry's term is 1
	}{
		{"it has the entry", &Comparison{Has: Same, Committed: true}, true, false, 1},
		{"it has compacted the entry", &Comparison{Has: Unknown, Committed: true}, true, false, 1},
		{"it has another one", &Comparison{Has: Other}, false, false, 1},
		{"it has none there", &Comparison{Has: Missing}, false, false, 1},
		{"it has another one, and a majority", &Comparison{Has: Other, Committed: true}, false, true, 1},
		{"it has none there, and a majority", &Comparison{Has: Missing, Committed: true}, false, true, 1},
		{"it does not know the question", nil, false, false, 1},
		{"it was replaced before the entry was written", &Comparison{Has: Missing, Committed: true}, true, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.apply(3)
			w.compared = test.answer
			m := w.open(Config{Peers: threeAddrs[1:]})
			err := m.RollbackDetector.MayFollow(t.Context(), addrB, test.term)
			if (err == nil) != test.follows {
				t.Errorf("%s: got %v, want permission to follow: %v", test.name, err, test.follows)
			}
			if errors.Is(err, consensus.ErrUnanswered) != (test.answer == nil) {
				t.Errorf("%s: got %v, want ErrUnanswered: %v", test.name, err, test.answer == nil)
			}
			if w.Failed() != test.ends {
				t.Errorf("%s: got the node failure %v, want a failure: %v", test.name, w.failure, test.ends)
			}
		})
	}
}

// After a restart, a diverged node takes no part in Raft, and reports no recorded progress to its
// peers.
func TestDivergedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.hasLog(3)
		m := w.open(Config{Peers: threeAddrs[1:]})
		m.RollbackDetector.peers.recordStart(addrB, m.Identity().Incarnation, started)
		if m.RollbackDetector.Greeting(addrB).Recalled.Start != started {
			t.Error("it does not remember")
		}
		w.identity.Diverged = 3
		m = w.open(Config{Peers: threeAddrs[1:]})
		m.RollbackDetector.peers.recordStart(addrB, m.Identity().Incarnation, started)
		if g := m.RollbackDetector.Greeting(addrB); m.Admitted() || g.Recalled.Start.Number > 0 || g.Start.Number > 0 {
			t.Errorf("got admitted: %v, and the greeting %+v; want no admission, and no start numbers", m.Admitted(), g)
		}
		m.Run(t.Context())
		if !w.Failed() {
			t.Error("the node has not stopped")
		}
	})
}
