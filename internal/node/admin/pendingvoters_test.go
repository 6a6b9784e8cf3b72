package admin

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A pending voter is promoted only if the responsive voters would still be a quorum without it. A
// small cluster can grow if all its voters are responsive.
func TestResponsesNeededForANewVoter(t *testing.T) {
	for voters, want := range []int{1: 1, 2: 2, 3: 3, 4: 3, 5: 4, 6: 4, 7: 5} {
		if got := responsesNeeded(voters); voters > 0 && got != want {
			t.Errorf("%d of %d, want %d", got, voters, want)
		}
	}
}

func TestVotesMissing(t *testing.T) {
	for _, test := range []struct{ voters, answer, want int }{{0, 0, 1}, {2, 1, 1}, {3, 2, 0}, {3, 1, 2}, {4, 2, 1}, {5, 2, 2}, {5, 3, 0}} {
		got := votesMissing(test.voters, test.answer)
		if got != test.want || (test.answer+got)*2 <= test.voters+got {
			t.Errorf("%d voters, of which %d answer: %d, want %d", test.voters, test.answer, got, test.want)
		}
	}
}

// pendingVoterCluster returns a cluster of the voters a (the leader), b, c and d, and the nonvoters
// n and r.
func pendingVoterCluster(change func(*simulatedLeader, *fakeState)) (*Leader, *simulatedLeader, *fakeState) {
	w := &fakeState{readmits: map[string]uint64{"n": 7}}
	l := &simulatedLeader{
		servers: serversOf("a", "b", "c", "d"),
		hellos:  map[string]membership.Hello{"e": {Waiting: true}, "n": {}},
	}
	l.servers = append(l.servers, raft.Server{ID: "n", Suffrage: raft.Nonvoter}, raft.Server{ID: "r", Suffrage: raft.Nonvoter})
	change(l, w)
	return &Leader{cluster: l, config: Config{
		Address:         "a",
		ElectionTimeout: time.Hour,
		RPCTimeout:      time.Hour,
		State:           w,
		Warn:            w.Warn,
		Logger:          slog.New(slog.DiscardHandler),
	}}, l, w
}

// Each case checks the steps of a request, or of PendingVoters.Update if the case has no request. n
// is a pending voter if waits is set. r is a read replica.
func TestPendingVoters(t *testing.T) {
	const catchUp = "replicate to n, barrier, replicate to n, "
	join := membership.Change{Op: membership.OpJoin, Address: "n", OnStartup: true}
	for _, test := range []struct {
		name   string
		change membership.Change
		waits  bool
		dead   string
		wanted int // number of voters that the placement policy wants
		also   func(*simulatedLeader, *fakeState)
		want   string
		err    error
	}{
		{name: "one voter is dead", change: join, dead: "d", want: catchUp + "promote n"},
		{name: "two voters are dead", change: join, dead: "c d", want: catchUp + "note n"},
		{name: "again", change: join, waits: true, dead: "c d", want: strings.TrimSuffix(catchUp, ", ")},
		{
			name:   "in memory",
			change: join,
			also:   func(l *simulatedLeader, _ *fakeState) { l.hellos["n"] = membership.Hello{InMemory: true} },
			want:   strings.TrimSuffix(catchUp, ", "),
		},
		{
			name:   "as skiff join, and from earlier versions",
			change: membership.Change{Op: membership.OpJoin, Address: "n"},
			dead:   "c d",
			want:   catchUp + "promote n",
		},
		{name: "under a policy that lacks a voter", change: join, dead: "c d", wanted: 5, want: "propose, " + catchUp + "promote n"},
		{
			name:   "another one has got a vote and died meanwhile",
			change: join,
			dead:   "d",
			want:   catchUp + "note n",
			also: func(l *simulatedLeader, _ *fakeState) {
				l.meanwhile = func() { l.servers, l.dead = append(l.servers, serversOf("e")...), []string{"d", "e"} }
			},
		},
		{
			name:   "it shall be a read replica",
			change: membership.Change{Op: membership.OpJoin, Address: "n", Nonvoter: true},
			waits:  true,
			dead:   "c d",
			want:   "note , barrier, replicate to n",
		},

		{name: "the dead are still there", waits: true, dead: "c d"},
		{name: "one is back", waits: true, dead: "d", want: catchUp + "promote n"},
		{name: "the newcomer is dead, too", waits: true, dead: "d n"},
		{name: "nobody waits", dead: "d"},
		{name: "there is a policy by now", waits: true, dead: "c d", wanted: 4, want: "propose, " + strings.TrimSuffix(catchUp, ", ")},
		{name: "another node has the address", waits: true, also: func(_ *simulatedLeader, w *fakeState) { w.readmits["n"] = 8 }},
		{
			name:  "it is a standby",
			waits: true,
			also:  func(_ *simulatedLeader, w *fakeState) { w.located = map[string]command.Location{"n": {Standby: true}} },
		},

		{
			name:   "a dead voter leaves",
			change: membership.Change{Op: membership.OpLeave, Address: "c"},
			waits:  true,
			dead:   "c",
			want:   "remove c, notify c, " + catchUp + "promote n",
		},
		{
			name:   "and had left already",
			change: membership.Change{Op: membership.OpLeave, Address: "e", Again: true},
			waits:  true,
			want:   "barrier, " + catchUp + "promote n",
		},
		{
			name:   "one that is needed leaves",
			change: membership.Change{Op: membership.OpLeave, Address: "b"},
			waits:  true,
			dead:   "c d",
			err:    errs.ErrQuorum,
		},
		{
			name:   "one leaves for the newcomer",
			change: membership.Change{Op: membership.OpLeave, Address: "b"},
			waits:  true,
			dead:   "c",
			want:   catchUp + "promote n, remove b, notify b",
			also:   func(l *simulatedLeader, _ *fakeState) { l.servers = slices.Delete(l.servers, 3, 4) },
		},
		{
			name:   "by force",
			change: membership.Change{Op: membership.OpLeave, Address: "b", Force: true},
			waits:  true,
			dead:   "c",
			want:   catchUp + "promote n, remove b, notify b",
			also:   func(l *simulatedLeader, _ *fakeState) { l.servers = slices.Delete(l.servers, 3, 4) },
		},
	} {
		m, l, _ := pendingVoterCluster(func(l *simulatedLeader, w *fakeState) {
			l.dead, l.wanted = strings.Fields(test.dead), test.wanted
			if test.waits {
				l.newcomers = map[string]uint64{"n": 7}
			}
			if test.also != nil {
				test.also(l, w)
			}
		})
		var err error
		if test.change.Op != 0 {
			err = m.Change(t.Context(), test.change)
		} else {
			new(PendingVoters).Update(t.Context(), m)
		}
		if done := strings.Join(l.done, ", "); done != test.want || !errors.Is(err, test.err) {
			t.Errorf("%s: %q, %v; want %q, %v", test.name, done, err, test.want, test.err)
		}
	}
}

// A pending voter that responds but does not catch up does not block the removal of another member.
func TestLeaveDoesNotWaitForStuckPendingVoters(t *testing.T) {
	for _, test := range []struct {
		name   string
		change membership.Change
		want   string // the steps
	}{
		{"a dead member", membership.Change{Op: membership.OpLeave, Address: "c"}, "remove c, notify c"},
		{
			"a member whose place the newcomer would take",
			membership.Change{Op: membership.OpLeave, Address: "b", Force: true},
			"remove b, notify b",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, l, _ := pendingVoterCluster(func(l *simulatedLeader, _ *fakeState) {
				l.servers = slices.Delete(l.servers, 3, 4) // remove d
				l.dead, l.stuck, l.newcomers = []string{"c"}, "n", map[string]uint64{"n": 7}
			})
			m.config.RPCTimeout = time.Second
			m.config.Pause = func(ctx context.Context, _ int, _ <-chan struct{}) error { return ctx.Err() }
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // a typical caller's timeout
			defer cancel()
			err := m.Change(ctx, test.change)
			if done := strings.Join(l.done, ", "); err != nil || ctx.Err() != nil || done != test.want {
				t.Errorf("%s: %q, %v, %v; want %q", test.name, done, err, ctx.Err(), test.want)
			}
		})
	}
}

func TestUnresponsivePendingVotersAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l, _ := pendingVoterCluster(func(l *simulatedLeader, _ *fakeState) {
			l.dead, l.newcomers = []string{"c", "d", "n", "r"}, map[string]uint64{"n": 7}
		})

		var u PendingVoters
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			u.Update(t.Context(), m)
			if done := strings.Join(l.done, ", "); done != want {
				t.Errorf("%q, want %q", done, want)
			}
		}

		after(0, "")
		after(23*time.Hour, "")

		l.dead = []string{"c", "d"}
		after(time.Minute, "")

		l.dead = []string{"c", "d", "n", "r"}
		after(time.Minute, "")
		after(23*time.Hour, "")
		after(time.Hour, "remove n, notify n")
	})
}

// The warning names the dead voters and the command that removes them.
func TestPendingVoterWarningGivesAdvice(t *testing.T) {
	m, _, w := pendingVoterCluster(func(l *simulatedLeader, _ *fakeState) { l.dead = []string{"c", "d"} })
	require.NoError(t, m.Change(t.Context(), membership.Change{Op: membership.OpJoin, Address: "n", OnStartup: true}))
	if len(w.warnings) != 1 || !strings.Contains(w.warnings[0].Error(), "c, d; remove") ||
		!strings.Contains(w.warnings[0].Error(), "skiff leave c") {
		t.Errorf("got %v, want one warning that names c and d, and advises skiff leave c", w.warnings)
	}
}

// HOST:PORT would name a member at /dns.
func TestVotePendingAdvisesTheFullAddress(t *testing.T) {
	const lost = "/dns4/a.example/tcp/9490"
	if err := VotePending([]string{lost}); !strings.HasSuffix(err.Error(), "skiff leave "+lost) {
		t.Errorf("got %v, want the suffix %q", err, "skiff leave "+lost)
	}
}
