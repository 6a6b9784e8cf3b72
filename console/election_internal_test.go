package console

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// startWithPage starts node i, and returns a web UI that has received all its events.
func startWithPage(t *testing.T, c *clustertest.Cluster, i int) http.Handler {
	t.Helper()
	c.Nodes[i] = c.NewNode(i)
	h := Handler(c.Nodes[i])
	require.NoError(t, c.Nodes[i].Start(t.Context()))
	return h
}

func TestEveryInitialMemberShowsTheFirstElection(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		pages := []http.Handler{startWithPage(t, c, 0), startWithPage(t, c, 1), startWithPage(t, c, 2)}
		time.Sleep(2 * time.Minute)

		for i, h := range pages {
			if head, want := fetch(t, h).Head, "the leader since 00:00"; !strings.Contains(head, want) {
				t.Errorf("node %d: got the headline %q, want %q in it", i, head, want)
			}
		}
	})
}

func TestNodeThatStartsBesideALeaderShowsNoElection(t *testing.T) {
	testmode.OnlyFull(t)
	// Each function returns the node to start.
	for name, prepare := range map[string]func(t *testing.T, c *clustertest.Cluster, follower int) int{
		"restarted": func(_ *testing.T, c *clustertest.Cluster, follower int) int {
			c.Stop(follower)
			return follower
		},
		"wiped": func(_ *testing.T, c *clustertest.Cluster, follower int) int {
			c.Stop(follower)
			c.Wipe(follower)
			return follower
		},
		"joined": func(t *testing.T, c *clustertest.Cluster, _ int) int {
			i := c.Add(func(o *skiff.Options) { o.Join = c.Addrs[:3] })
			c.WaitReady()
			require.NoError(t, c.Node(0).Leave(t.Context(), c.Addrs[i]))
			c.StopAbruptly(i)
			c.Wipe(i)
			return i
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				time.Sleep(2 * time.Minute)

				h := startWithPage(t, c, prepare(t, c, c.Follower()))
				time.Sleep(time.Minute)

				if head := fetch(t, h).Head; !strings.HasSuffix(head, " is the leader.") {
					t.Errorf("got the headline %q, want a leader without a time", head)
				}
			})
		})
	}
}

// The node emits Ready and its own readmission from different goroutines.
func TestEventThatReadyOvertakesRetractsTheElection(t *testing.T) {
	start := skiff.EventInfo{Time: noon, Node: "self", Term: 2}
	later := start
	later.Time = noon.Add(time.Hour)

	for _, test := range []struct {
		name     string
		event    skiff.Event
		election bool
	}{
		{name: "readmission", event: skiff.Readmitted{EventInfo: start, Peer: "self"}},
		{name: "snapshot", event: skiff.SnapshotReceived{EventInfo: start}},
		{name: "readmission of a peer", event: skiff.Readmitted{EventInfo: start, Peer: "peer"}, election: true},
		{name: "later snapshot", event: skiff.SnapshotReceived{EventInfo: later}, election: true},
	} {
		h := newHistory()
		h.onEvent(skiff.Started{})
		h.onEvent(skiff.NewLeader{EventInfo: start, Leader: "leader"})
		h.onEvent(skiff.Ready{EventInfo: start})
		h.onEvent(test.event)

		hasTime, hasNote := !h.leaderSince.IsZero(), h.notes[0].Sign == signLead
		if hasTime != test.election || hasNote != test.election {
			t.Errorf("%s: got the election's time %v and its note %v, want %v",
				test.name, hasTime, hasNote, test.election)
		}
	}
}
