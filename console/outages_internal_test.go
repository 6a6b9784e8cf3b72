package console

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// addReplica adds a read replica to a cluster of three, and returns its number.
func addReplica(c *clustertest.Cluster) int {
	i := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.Addrs[:3], true })
	c.WaitReady()
	return i
}

// stateOf returns the label below a member in the diagram.
func stateOf(t *testing.T, v view, address string) string {
	t.Helper()
	for _, m := range v.Members {
		if m.Title == hostPort(address) {
			return m.State
		}
	}
	t.Fatalf("got the members %+v, want %s among them", v.Members, address)
	return ""
}

// A new leader does not know when a replica has failed, and a follower first dials it after the
// election.
func TestElectionIsNotTheTimeOfAnEarlierFailure(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, relaxed)
		replica := addReplica(c)
		leader := c.WaitLeader()
		followers := []int{(leader + 1) % 3, (leader + 2) % 3}
		var pages []func() view
		for _, i := range followers {
			h := Handler(c.Node(i))
			await(t, h, signOK, "Healthy") // connects the follower to the replica
			pages = append(pages, func() view { return fetch(t, h) })
		}

		time.Sleep(2 * time.Minute)
		c.StopAbruptly(replica)
		want := "since " + time.Now().Format("15:04")
		time.Sleep(2 * time.Minute)
		c.StopAbruptly(leader)
		time.Sleep(30 * time.Second)

		for _, open := range pages {
			open()
			time.Sleep(time.Second)
			if got := stateOf(t, open(), c.Addrs[replica]); got != "" && got != want {
				t.Errorf("got the replica unreachable %q, want %q or no time", got, want)
			}
		}
	})
}

func TestTimeOfAFailure(t *testing.T) {
	const unknown = -1
	for _, test := range []struct {
		name        string
		lastContact time.Duration // of the leader, which was elected 11 minutes ago
		respondedAt time.Time     // to this node
		recorded    time.Time     // the start of an outage that this node has seen
		want        time.Time
	}{
		{name: "a contact in this term", lastContact: 3 * time.Minute, want: at(3)},
		{name: "a contact in an earlier term", lastContact: time.Hour},
		{name: "a response to the previous poll", lastContact: unknown, respondedAt: at(0.1), want: noon},
		{name: "a response before the page was closed", lastContact: unknown, respondedAt: at(60)},
		{name: "a second outage", lastContact: 3 * time.Minute, recorded: at(9), want: at(3)},
		{name: "only this node is cut off", lastContact: time.Second, recorded: at(9), want: at(9)},
	} {
		s, h := three().kill(0, 2), newHistory()
		m := &s.members[2]
		m.LastContact = test.lastContact
		if !test.recorded.IsZero() {
			h.onUnreachable(m.Address, test.recorded)
		}

		h.trackOutage(s, m, test.respondedAt)
		if !m.unreachableSince.Equal(test.want) {
			t.Errorf("%s: got %v, want %v", test.name, m.unreachableSince, test.want)
		}
	}
}

// The time without a quorum does not make the next election a slow one.
func TestElectionAfterAnOutageIsNotSlow(t *testing.T) {
	for _, test := range []struct {
		name       string
		pageIsOpen bool
		uptime     time.Duration // of the voters that have returned
	}{
		{name: "restarts, with an open page", pageIsOpen: true},
		{name: "restarts, before the page is opened"},
		{name: "a healed partition", pageIsOpen: true, uptime: time.Hour},
	} {
		o := newObserver(nil)
		o.history.onEvent(skiff.NotReady{Time: at(1)})
		if test.pageIsOpen {
			o.recordPoll(three().elect(-1).kill(1, 1, 2))
		}

		for _, step := range []struct {
			after time.Duration
			want  string
		}{
			{after: time.Second, want: "Electing a leader."},
			{after: slowElection + time.Second, want: "No leader since 14:12, although 3 of 3 voters are reachable."},
		} {
			s := three().elect(-1)
			s.now = noon.Add(step.after)
			s.members[1].Stats.Uptime = test.uptime + step.after
			s.members[2].Stats.Uptime = test.uptime + step.after
			o.recordPoll(s)
			if got := s.diagnose().Head; got != step.want {
				t.Errorf("%s, after %v: got %q, want %q", test.name, step.after, got, step.want)
			}
		}
	}
}

func TestPageSaysWhenAReplicaIsRemoved(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, relaxed)
		replica := addReplica(c)
		node := c.Node((c.WaitLeader() + 1) % 3)
		h := Handler(node)
		policy := skiff.Placement{Voters: 3, RemoveAfter: 2 * time.Minute}
		require.NoError(t, node.DB().Cluster().SetPlacement(t.Context(), policy))
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second))) // the middle of a minute

		c.StopAbruptly(replica)
		due := time.Now().Add(3 * time.Minute).Truncate(time.Minute)
		time.Sleep(time.Minute)
		want := "the leader will remove it by about " + due.Format("15:04") + "."
		if v := fetch(t, h); !strings.HasSuffix(v.Todo, want) || v.Command != "" {
			t.Errorf("got %q, want it to end in %q, and no command", v.diagnosis, want)
		}

		time.Sleep(time.Until(due))
		if v := fetch(t, h); v.Sign != signOK || len(v.Members) != 3 {
			t.Errorf("at that time: got %q with %d members, want three healthy ones", v.Head, len(v.Members))
		}
	})
}

func TestTimeOfRemoval(t *testing.T) {
	for removeAfter, want := range map[time.Duration]string{
		time.Minute:    "the leader has not removed it yet. This shows what it waits for:",
		time.Hour:      "by about 15:11.",
		72 * time.Hour: "by about 7 May, 14:11.",
	} {
		s := withPods(2).kill(5, 3).kill(3, 4)
		s.removeAfter = removeAfter
		if got := s.judged().diagnose().Todo; !strings.HasSuffix(got, want) {
			t.Errorf("%v: got %q, want it to end in %q", removeAfter, got, want)
		}
	}
}

// A node that has stopped neither shows its last rates as current, nor invents rates of 0.
func TestStoppedNodeMeasuresNothing(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, relaxed)
		h := Handler(c.Node(0))
		time.Sleep(10 * time.Second)
		running := fetch(t, h)

		c.StopAbruptly(0)
		time.Sleep(35 * time.Second)
		stopped := fetch(t, h)
		if running.Unmeasured || !stopped.Unmeasured || len(stopped.Samples) != len(running.Samples) {
			t.Errorf("got Unmeasured %v and then %v, with %d and then %d samples; want false, true, and no more samples",
				running.Unmeasured, stopped.Unmeasured, len(running.Samples), len(stopped.Samples))
		}
	})
}
