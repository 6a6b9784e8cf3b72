package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// cell returns the text in a member's row of the table, by the column's heading.
func (v *view) cell(member int, heading string) string {
	column := slices.Index(v.Table[0], heading)
	if column < 0 {
		return "no such column"
	}
	return v.Table[1+member][column]
}

func TestUnreachableMemberShowsWhy(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		h := Handler(c.Node(0))
		c.StopAbruptly(2)
		await(t, h, signWarn, "1 of 3 voters down")

		time.Sleep(pollInterval) // the first poll may have had the error of a connection that was open
		v := fetch(t, h)
		if got, want := v.Members[2].Error, "dial "+c.Addrs[2]+": connection refused"; got != want {
			t.Errorf("got the error %q, want %q", got, want)
		}
		if got := v.Members[1].Error; got != "" {
			t.Errorf("a healthy member: got %q, want no error", got)
		}
	})
}

func TestErrorsOfMembersNameNoKeys(t *testing.T) {
	s := three().kill(3, 2)
	s.members[2].Connected, s.members[2].Error = true, `node has failed: cannot apply "secret"`
	if v := newView(s, nil, newHistory(), nil); strings.Contains(fmt.Sprint(v), "secret") {
		t.Errorf("the web UI exposes a key: %v", v)
	}
}

func TestUptimeInTheTable(t *testing.T) {
	for uptime, want := range map[time.Duration]string{
		1500 * time.Millisecond:        "1 s",
		59*time.Minute + 5*time.Second: "59 min",
		47 * time.Hour:                 "47 h",
		1000 * time.Hour:               "41 d",
	} {
		s := three()
		s.members[0].Stats.Uptime = uptime
		if got := newView(s, nil, newHistory(), nil).cell(0, "uptime"); got != want {
			t.Errorf("%v: got %q, want %q", uptime, got, want)
		}
	}
}

func TestMixedVersionsAreMentioned(t *testing.T) {
	s := example("a", "b", "c", "d").kill(3, 3) // its version is unknown
	if got := s.raftMetrics(); strings.Contains(fmt.Sprint(got), "versions") {
		t.Errorf("one version: got the figures %q, want no versions", got)
	}

	s.members[0].Version, s.members[1].Version, s.members[2].Version = "0.19.0", "0.9.0", "0.19.0"
	if got, want := s.raftMetrics(), [2]string{"Mixed versions", "0.9.0 and 0.19.0"}; !slices.Contains(got, want) {
		t.Errorf("got the figures %q, want %q among them", got, want)
	}
}

// The samples count the failed writes of the page's node, and those of the other members.
func TestFailedWritesAreSampled(t *testing.T) {
	o := newObserver(nil)
	for second := range uint64(4) {
		s := three()
		s.now = noon.Add(time.Duration(second) * time.Second)
		s.members[2].Stats.Uptime += time.Duration(second) * time.Second
		s.members[2].Stats.Writes = skiff.WriteStats{OK: 100 * second, Conflict: 50 * second, Unknown: 2 * second}
		o.recordPoll(s)
	}

	own := skiff.Stats{Uptime: 3 * time.Second, Writes: skiff.WriteStats{NotApplied: 15}}
	o.history.addSample(noon.Add(3*time.Second), own)
	if got := o.history.samples[0]; got.Failed != 2+5 || got.Writes != 100 {
		t.Errorf("got %+v, want 7 failed and 100 successful writes per second", got)
	}
}

func TestHealthyNonvotersAreFolded(t *testing.T) {
	const last = 3 + 29
	for _, test := range []struct {
		name   string
		of     *situation
		shown  int
		folded string
	}{
		{name: "five", of: withPods(5), shown: 8},
		{name: "six", of: withPods(6), shown: 3, folded: "6 read replicas in sync"},
		{name: "six, and one is down", of: withPods(6).kill(3, 8), shown: 9},
		{name: "down", of: withPods(30).kill(3, 3, 4, 5), shown: 6, folded: "27 read replicas in sync"},
		{name: "low disk", of: withPods(30).free(500, last), shown: 4, folded: "29 read replicas in sync"},
		{name: "hung disk", of: withPods(30).hang(last), shown: 4, folded: "29 read replicas in sync"},
		{name: "no leader", of: withPods(30).elect(-1), shown: 3, folded: "30 read replicas waiting for a leader"},
		{name: "leader without a vote", of: withPods(30).elect(last), shown: 4, folded: "29 read replicas in sync"},
		{
			name:   "standby",
			of:     withPods(30).with(func(s *situation) { s.members[last].Standby = true }),
			shown:  3,
			folded: "29 read replicas and 1 standby in sync",
		},
	} {
		v := newView(test.of, nil, newHistory(), nil)
		if len(v.Members) != test.shown || v.Folded != test.folded {
			t.Errorf("%s: got %d members and %q, want %d and %q",
				test.name, len(v.Members), v.Folded, test.shown, test.folded)
		}
		if v.Leader >= 0 && v.Members[v.Leader].Role != "leader" {
			t.Errorf("%s: got %+v as the leader", test.name, v.Members[v.Leader])
		}
		if got, want := len(v.Table), 1+len(test.of.members); got != want {
			t.Errorf("%s: the table has %d rows, want %d", test.name, got, want)
		}
	}
}

func TestNonvoterWithAProblemIsNotFolded(t *testing.T) {
	for name, change := range map[string]func(*member){
		"behind":              func(m *member) { m.Lag = 5000 },
		"damaged":             func(m *member) { m.Stats.Damage = "bad checksum" },
		"expired certificate": func(m *member) { m.Stats.CertificateExpiry = at(1) },
		"failing writes":      func(m *member) { m.writesFail = true },
		"not ready":           func(m *member) { m.Stats.Ready = false },
		"other cluster":       func(m *member) { m.Stats.OtherClusterPeers = []string{"a"} },
		"out of CPU":          func(m *member) { m.Stats.SchedulerDelay = time.Second },
		"overloaded":          func(m *member) { m.Stats.Writes.Overloaded = true },
		"partitioned":         partition,
		"slow":                func(m *member) { m.slow = true },
		"transfer":            func(m *member) { m.transferProgress = 0.5 },
		"vote pending":        func(m *member) { m.VotePending = "no quorum" },
	} {
		s := withPods(10)
		change(&s.members[3])
		if v := newView(s, nil, newHistory(), nil); len(v.Members) != 4 {
			t.Errorf("%s: got %d members and %q, want the voters and that member", name, len(v.Members), v.Folded)
		}
	}
}

// Repetitions may differ in their measurements, but not in the member that they name.
func TestRepeatedWarningIsOneEvent(t *testing.T) {
	h := newHistory()
	warn := func(minutesAgo float64, text string) {
		h.onEvent(skiff.Warning{Time: at(minutesAgo), Err: skiffError(text)})
	}
	h.addNote(at(60), signBad, "", "the cause")
	for i := range 2 * maxNotes {
		warn(float64(50-i), fmt.Sprintf("connection refused: 10.0.0.1: no reply for %d.5s, %d MiB are free", i, 100-i))
		warn(float64(50-i), "not ready")
	}
	warn(1, "connection refused: 10.0.0.2: no reply for 1.5s, 99 MiB are free")

	var got []string
	for _, n := range newView(three(), nil, h, nil).Notes {
		got = append(got, time.Unix(n.At, 0).UTC().Format("15:04 ")+n.Text)
	}
	want := []string{
		"13:13 the cause",
		"14:02 connection refused: 10.0.0.1: no reply for 39.5s, 61 MiB are free (40 times since 13:23)",
		"14:02 not ready (40 times since 13:23)",
		"14:12 connection refused: 10.0.0.2: no reply for 1.5s, 99 MiB are free",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// A real node's page says that it starts, that it repairs its state, and that it has stopped.
func TestPageOfANodeThatStarts(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.OnDisks(t, 3, 1)
		c.StartAll()
		c.Put(c.WaitLeader(), "k")
		c.WantSameState()
		c.Stop(0)
		c.Start(0) // writes the state to tables
		c.Stop(0)
		c.Disks[0].CorruptTables()
		c.Put(1, "k") // or the source's copy may end before the start of the first node's log

		node := c.NewNode(0)
		h := Handler(node)
		await(t, h, signWait, "This node is starting.")

		c.Net.SetLinks(memnet.Link{Delay: 400 * time.Millisecond}) // so that the repair takes several polls
		started := make(chan error)
		go func() { started <- node.Start(c.OnDisk(0, t.Context())) }()
		await(t, h, signWait, "This node is repairing its corrupt state.")
		require.NoError(t, <-started)

		c.Net.SetLinks(memnet.Link{})
		require.NoError(t, node.Stop(t.Context()))
		await(t, h, signWait, "This node is not running.")
	})
}
