package life_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// allEvents returns all events of a subscription until its node has stopped.
func allEvents(t *testing.T, s *skiff.Subscription) []skiff.Event {
	t.Helper()
	var events []skiff.Event
	for {
		select {
		case e, ok := <-s.C:
			if !ok {
				if s.Missed() > 0 {
					t.Errorf("%d events were missed, want 0", s.Missed())
				}
				return events
			}
			events = append(events, e)
		case <-clustertest.Context(t).Done():
			t.Fatal("the subscription was not closed")
		}
	}
}

func describe(events []skiff.Event) []string {
	var words []string
	for _, e := range events {
		switch e := e.(type) {
		case skiff.StateChanged:
			words = append(words, fmt.Sprintf("%s→%s", e.Old, e.New))
		case skiff.NewLeader:
			words = append(words, "new leader "+e.Leader)
		default:
			words = append(words, string(e.Kind()))
		}
	}
	return words
}

// wantValidLifecycle checks the invariants of the events between Start and Stop.
func wantValidLifecycle(t *testing.T, events []skiff.Event, end skiff.State) {
	t.Helper()
	told := strings.Join(describe(events), ", ")
	wrong := func(format string, args ...any) {
		t.Helper()
		t.Errorf("%s: %s", fmt.Sprintf(format, args...), told)
	}
	state, leader, ready := skiff.StateStopped, "", false
	for i, e := range events {
		if first, last := i == 0, i == len(events)-1; first != (e.Kind() == skiff.KindStarted) || last != (e.Kind() == skiff.KindStopped) {
			wrong("event %d is %s", i, e.Kind())
		}
		switch e := e.(type) {
		case skiff.StateChanged:
			if e.Old != state || e.New == state {
				wrong("it was %s, and %s→%s came", state, e.Old, e.New)
			}
			// Each leader was a candidate before, however briefly.
			if e.New == skiff.StateLeader && e.Old != skiff.StateCandidate {
				wrong("%s→%s", e.Old, e.New)
			}
			state = e.New
		case skiff.Leading:
			if e.Term == 0 {
				wrong("it leads in term 0")
			}
		case skiff.NewLeader:
			if e.Leader == "" || e.Leader == leader {
				wrong("new leader %q after %q", e.Leader, leader)
			}
			leader = e.Leader
		case skiff.Ready, skiff.NotReady:
			if now := e.Kind() == skiff.KindReady; now == ready {
				wrong("%s twice", e.Kind())
			}
			ready = !ready
		}
	}
	if state != end || ready {
		wrong("at the end it is %s, want %s, and ready: %v", state, end, ready)
	}
}

// A single node emits exactly these events, in this order, to a subscription opened before its
// start.
func TestEventsOfNode(t *testing.T) {
	t.Parallel()
	for _, way := range []struct {
		name string
		end  func(c *clustertest.Cluster)
	}{
		{"stopped", func(c *clustertest.Cluster) { c.Stop(0) }},
		{"killed", func(c *clustertest.Cluster) { c.StopAbruptly(0) }},
	} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, nil)
				s := c.StartSubscribed(0)
				c.WaitReady()
				if !c.Node(0).Stats().Ready {
					t.Error("WaitReady has returned, and Stats does not say ready")
				}

				way.end(c)
				events := allEvents(t, s)
				wantValidLifecycle(t, events, skiff.StateStopped)

				want := []string{
					"started", "stopped→follower", "follower→candidate", "candidate→leader", "new leader " + c.Addrs[0],
					"leading", "ready", "not ready", "leader→stopped", "stopped",
				}
				if got := describe(events); !slices.Equal(got, want) {
					t.Errorf("got  %v\nwant %v", got, want)
				}

				for _, e := range events {
					if e.Info().Node != c.Addrs[0] || e.Info().Time.IsZero() {
						t.Errorf("%s: wrong node or no time in %+v", e.Kind(), e.Info())
					}
				}
			})
		})
	}
}

// A node that never ran emits only Stopped.
func TestEventsOfNodeThatNeverRan(t *testing.T) {
	t.Parallel()
	for _, way := range []struct {
		name string
		end  func(c *clustertest.Cluster, n *skiff.Node) error
	}{
		{"stopped before its start", func(_ *clustertest.Cluster, n *skiff.Node) error { return n.Stop(t.Context()) }},
		{"port in use", func(c *clustertest.Cluster, n *skiff.Node) error {
			c.ChangeNode = func(_ int, o *skiff.Options) { o.Dir = t.TempDir() }
			c.Start(0)
			if err := n.Start(clustertest.Context(t)); err == nil {
				return errors.New("it was started")
			}
			return n.Stop(t.Context())
		}},
		{"start given up", func(_ *clustertest.Cluster, n *skiff.Node) error {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if err := n.Start(ctx); !errors.Is(err, context.Canceled) {
				return fmt.Errorf("start: %w", err)
			}
			return n.Stop(t.Context())
		}},
	} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.Prepare(t, 1, nil)
			n := c.NewNode(0)
			s := n.Subscribe(100)
			require.NoError(t, way.end(c, n))
			if got := describe(allEvents(t, s)); !slices.Equal(got, []string{"stopped"}) {
				t.Errorf("got events %v, want only stopped", got)
			}
		})
	}
}

// Each node of a cluster emits its own state changes and each new leader, across a leadership
// transfer, a leader crash, and restarts.
func TestEventsOfCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		var subs []*skiff.Subscription
		for i := range c.Nodes {
			subs = append(subs, c.StartSubscribed(i))
		}

		for round, end := range []func(int){c.Stop, c.StopAbruptly} {
			leader := c.WaitLeader()
			c.Put(leader, "k")
			end(leader)
			if next := c.WaitLeader(); next == leader {
				t.Errorf("round %d: a stopped node leads", round)
			}
			subs = append(subs, c.StartSubscribed(leader))
		}

		c.WaitReady()
		for i := range c.Nodes {
			c.Stop(i)
		}

		for _, s := range subs {
			events := allEvents(t, s)
			t.Log(describe(events))
			wantValidLifecycle(t, events, skiff.StateStopped)
			wantLeader(t, events)
		}
	})
}

// wantLeader checks that a node emits Leading only after it was elected and has emitted NewLeader
// for itself. The node must have reported at least one leader.
func wantLeader(t *testing.T, events []skiff.Event) {
	t.Helper()
	elected, leader := false, ""
	for _, e := range events {
		switch e := e.(type) {
		case skiff.StateChanged:
			elected = e.New == skiff.StateLeader
		case skiff.NewLeader:
			leader = e.Leader
		case skiff.Leading:
			if !elected || leader != e.Node {
				t.Errorf("elected: %v, leader: %q, and it leads: %v", elected, leader, describe(events))
			}
		}
	}
	if leader == "" {
		t.Errorf("no leader: %v", describe(events))
	}
}
