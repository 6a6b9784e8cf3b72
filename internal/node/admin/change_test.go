package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// simulatedLeader is a leader without raft and network. It records what it does.
type simulatedLeader struct {
	servers []raft.Server
	hellos  map[string]membership.Hello // all other nodes are unreachable
	dead    []string                    // unresponsive members
	stuck   string                      // a member that responds, but never catches up
	wanted  int                         // number of voters that the placement policy wants; 0: no policy
	done    []string

	newcomers map[string]uint64
	meanwhile func() // called before each configuration change; may be nil
}

func (l *simulatedLeader) record(format string, args ...any) {
	l.done = append(l.done, fmt.Sprintf(format, args...))
}

func (l *simulatedLeader) Term() (uint64, error)  { return 1, nil }
func (l *simulatedLeader) Servers() []raft.Server { return l.servers }
func (l *simulatedLeader) LastIndex() uint64      { return 1 }
func (l *simulatedLeader) AskPolicy(string, command.Location) (placed, votes bool) {
	return l.wanted > 0, len(consensus.Voters(l.servers)) < l.wanted
}
func (l *simulatedLeader) CheckLevel(h membership.Hello) error { return nil }
func (l *simulatedLeader) NotifyRemoved(peer string)           { l.record("notify %s", peer) }

func (l *simulatedLeader) Propose(context.Context, []byte) error {
	l.record("propose")
	return nil
}

func (l *simulatedLeader) Barrier(context.Context) error {
	l.record("barrier")
	return nil
}

func (l *simulatedLeader) HoldConfiguration(context.Context, string) (func(), error) {
	return func() {}, nil
}

func (l *simulatedLeader) HandOver(context.Context) error {
	l.record("hand over")
	return nil
}

func (l *simulatedLeader) Reconfigure(
	_ context.Context, _ string, next func([]raft.Server) (consensus.Change, error),
) error {
	if l.meanwhile != nil {
		l.meanwhile()
	}
	c, err := next(l.servers)
	if err != nil {
		return err
	}
	rest := slices.DeleteFunc(slices.Clone(l.servers), func(s raft.Server) bool { return string(s.ID) == c.Server })
	switch c.Kind {
	case consensus.AddNonvoter:
		l.record("add %s", c.Server)
		l.servers = append(rest, raft.Server{ID: raft.ServerID(c.Server), Suffrage: raft.Nonvoter})
	case consensus.AddVoter:
		l.record("promote %s", c.Server)
		l.servers = append(rest, raft.Server{ID: raft.ServerID(c.Server)})
	case consensus.DemoteVoter:
		l.record("demote %s", c.Server)
		l.servers = append(rest, raft.Server{ID: raft.ServerID(c.Server), Suffrage: raft.Nonvoter})
	case consensus.RemoveServer:
		l.record("remove %s", c.Server)
		l.servers = rest
	}
	return nil
}

func (l *simulatedLeader) Unresponsive(_ context.Context, servers []raft.Server, _ int) (silent []string, _ error) {
	for _, s := range servers {
		if slices.Contains(l.dead, string(s.ID)) {
			silent = append(silent, string(s.ID))
		}
	}
	return silent, nil
}

func (l *simulatedLeader) CountStored(members []string, _ uint64) int { return len(members) }
func (l *simulatedLeader) LastPromotion() uint64                      { return 0 }

func (l *simulatedLeader) StoredPendingVoters() map[string]uint64 { return maps.Clone(l.newcomers) }

func (l *simulatedLeader) UpdatePendingVoters(_ context.Context, change func(map[string]uint64)) error {
	all := map[string]uint64{}
	maps.Copy(all, l.newcomers)
	change(all)
	l.record("note %s", strings.Join(slices.Sorted(maps.Keys(all)), " "))
	l.newcomers = all
	return nil
}

func (l *simulatedLeader) Hello(_ context.Context, peer string) (membership.Hello, error) {
	h, ok := l.hellos[peer]
	if !ok {
		return h, errs.ErrUnreachable
	}
	h.Address = peer
	return h, nil
}

func (l *simulatedLeader) HelloToJoiner(ctx context.Context, peer string) (membership.Hello, error) {
	return l.Hello(ctx, peer)
}

// Notify makes a waiting node obtain its admission at once.
func (l *simulatedLeader) Notify(_ context.Context, peer string) error {
	if h, running := l.hellos[peer]; running {
		h.Waiting = false
		l.hellos[peer] = h
	}
	return nil
}

func (l *simulatedLeader) AwaitReplicated(ctx context.Context, peer string) error {
	if peer == l.stuck {
		<-ctx.Done()
		return ctx.Err()
	}
	l.record("replicate to %s", peer)
	return nil
}

// Each case is one request to node a, which leads a cluster of the voters a, b and c, and the
// nonvoter r.
func TestChangesOnTheLeader(t *testing.T) {
	waiting := map[string]membership.Hello{"d": {Waiting: true}}
	for _, test := range []struct {
		name   string
		change membership.Change
		hellos map[string]membership.Hello
		dead   []string
		wanted int
		want   string // the steps
		err    error
	}{
		{
			name:   "join",
			change: membership.Change{Op: membership.OpJoin, Address: "d"},
			hellos: waiting,
			want:   "add d, replicate to d, barrier, replicate to d, promote d",
		},
		{
			name:   "join without a vote",
			change: membership.Change{Op: membership.OpJoin, Address: "d", Nonvoter: true},
			hellos: waiting,
			want:   "add d, replicate to d, barrier, replicate to d",
		},
		{name: "join of a member that is down", change: membership.Change{Op: membership.OpJoin, Address: "b"}, want: "barrier"},
		{
			name:   "join of a member",
			change: membership.Change{Op: membership.OpJoin, Address: "b"},
			hellos: map[string]membership.Hello{"b": {}},
			want:   "barrier, replicate to b",
		},
		{
			name:   "join of a member without data",
			change: membership.Change{Op: membership.OpJoin, Address: "b"},
			hellos: map[string]membership.Hello{"b": {Waiting: true}},
			want:   "replicate to b, barrier, replicate to b",
		},
		{
			name:   "a vote for a nonvoter",
			change: membership.Change{Op: membership.OpJoin, Address: "r"},
			want:   "replicate to r, barrier, replicate to r, promote r",
		},
		{name: "join of an unreachable node", change: membership.Change{Op: membership.OpJoin, Address: "d"}, err: errs.ErrUnreachable},
		{
			name:   "join of a bootstrapping node",
			change: membership.Change{Op: membership.OpJoin, Address: "d"},
			hellos: map[string]membership.Hello{"d": {Initial: []string{"d"}}},
			err:    errs.ErrPeerRefused,
		},
		{
			name:   "join of another cluster's member",
			change: membership.Change{Op: membership.OpJoin, Address: "d"},
			hellos: map[string]membership.Hello{"d": {Members: []string{"d"}}},
			err:    errs.ErrPeerRefused,
		},

		{
			name:   "join under a placement policy",
			wanted: 3,
			change: membership.Change{Op: membership.OpJoin, Address: "d"},
			hellos: waiting,
			want:   "propose, add d, replicate to d, barrier, replicate to d",
		},
		{
			name:   "join under a policy that lacks a voter",
			wanted: 5,
			change: membership.Change{Op: membership.OpJoin, Address: "d"},
			hellos: waiting,
			want:   "propose, add d, replicate to d, barrier, replicate to d, promote d",
		},
		{
			name:   "join of a read replica under a policy",
			wanted: 3,
			change: membership.Change{Op: membership.OpJoin, Address: "d", Nonvoter: true},
			hellos: waiting,
			want:   "add d, replicate to d, barrier, replicate to d",
		},
		{
			name:   "a replica becomes a standby",
			wanted: 3,
			change: membership.Change{Op: membership.OpJoin, Address: "r"},
			hellos: map[string]membership.Hello{"r": {}},
			want:   "propose, replicate to r, barrier, replicate to r",
		},
		{
			name:   "join from a zone",
			change: membership.Change{Op: membership.OpJoin, Address: "d", Nonvoter: true},
			hellos: map[string]membership.Hello{"d": {Waiting: true, Zone: "a"}},
			want:   "propose, add d, replicate to d, barrier, replicate to d",
		},

		{name: "leave", change: membership.Change{Op: membership.OpLeave, Address: "b"}, want: "remove b, notify b"},
		{
			name:   "leave of a nonvoter",
			change: membership.Change{Op: membership.OpLeave, Address: "r"},
			dead:   []string{"b"},
			want:   "remove r, notify r",
		},
		{
			name:   "leave of the leader",
			change: membership.Change{Op: membership.OpLeave, Address: "a"},
			want:   "hand over",
			err:    consensus.ErrNotLeading,
		},
		{name: "leave of a stranger", change: membership.Change{Op: membership.OpLeave, Address: "d"}, err: errs.ErrNotMember},
		{name: "leave again", change: membership.Change{Op: membership.OpLeave, Address: "d", Again: true}, want: "barrier"},
		{
			name:   "leave with the loss of the quorum",
			change: membership.Change{Op: membership.OpLeave, Address: "b"},
			dead:   []string{"c"},
			err:    errs.ErrQuorum,
		},
		{
			name:   "forced",
			change: membership.Change{Op: membership.OpLeave, Address: "b", Force: true},
			dead:   []string{"c"},
			want:   "remove b, notify b",
		},

		{
			name:   "move",
			change: membership.Change{Op: membership.OpMove, From: "b", Address: "d"},
			hellos: map[string]membership.Hello{"d": {MovedFrom: "b"}},
			want:   "propose, add d, replicate to d, barrier, replicate to d, remove b, promote d",
		},
		{
			name:   "move while the old node runs",
			change: membership.Change{Op: membership.OpMove, From: "b", Address: "d"},
			hellos: map[string]membership.Hello{"b": {}, "d": {MovedFrom: "b"}},
			err:    errs.ErrPeerRefused,
		},
		{
			name:   "move of another node",
			change: membership.Change{Op: membership.OpMove, From: "b", Address: "d"},
			hellos: map[string]membership.Hello{"d": {MovedFrom: "c"}},
			err:    errs.ErrPeerRefused,
		},
		{name: "move of a stranger", change: membership.Change{Op: membership.OpMove, From: "e", Address: "d"}, err: errs.ErrNotMember},
	} {
		l := &simulatedLeader{servers: serversOf("a", "b", "c"), hellos: maps.Clone(test.hellos), dead: test.dead, wanted: test.wanted}
		l.servers = append(l.servers, raft.Server{ID: "r", Suffrage: raft.Nonvoter})
		m := &Leader{cluster: l, config: Config{Address: "a", ElectionTimeout: time.Hour, State: &fakeState{}}}
		err := m.Change(t.Context(), test.change)
		if done := strings.Join(l.done, ", "); done != test.want || !errors.Is(err, test.err) {
			t.Errorf("%s: %q, %v; want %q, %v", test.name, done, err, test.want, test.err)
		}
	}
}

// Each case promotes or demotes a member of the same cluster.
func TestVotes(t *testing.T) {
	for _, test := range []struct {
		name    string
		promote bool
		address string
		dead    []string
		want    string // the steps
		err     error
	}{
		{name: "a promotion", promote: true, address: "r", want: "replicate to r, barrier, replicate to r, promote r"},
		{name: "a demotion", address: "b", want: "propose, demote b"},
		{name: "of a nonvoter", address: "r"},
		{name: "of the leader", address: "a", want: "hand over", err: consensus.ErrNotLeading},
		{name: "with the loss of the quorum", address: "b", dead: []string{"c"}, want: "propose", err: errs.ErrQuorum},
		{name: "of a lost voter", address: "c", dead: []string{"c"}, want: "propose, demote c"},
	} {
		l := &simulatedLeader{servers: append(serversOf("a", "b", "c"), raft.Server{ID: "r", Suffrage: raft.Nonvoter}), dead: test.dead}
		m := &Leader{cluster: l, config: Config{Address: "a", ElectionTimeout: time.Hour, State: &fakeState{}}}
		change := m.Demote
		if test.promote {
			change = m.Promote
		}
		err := change(t.Context(), test.address, slices.Clone(l.servers))
		if done := strings.Join(l.done, ", "); done != test.want || !errors.Is(err, test.err) {
			t.Errorf("%s: %q, %v; want %q, %v", test.name, done, err, test.want, test.err)
		}
	}
	l := &simulatedLeader{servers: serversOf("a", "b", "c", "d")}
	m := &Leader{cluster: l, config: Config{Address: "a", State: &fakeState{}}}
	if err := m.Demote(t.Context(), "b", serversOf("a", "b", "c")); !errors.Is(err, errMembersChanged) {
		t.Errorf("a decision about other members: got %v, want errMembersChanged", err)
	}
}

// The leader asks each member for its location once per start.
func TestLocationsAreUpdated(t *testing.T) {
	l := &simulatedLeader{hellos: map[string]membership.Hello{"b": {Zone: "b"}, "c": {}}}
	var started wire.Progress // progress of member b
	m := &Leader{cluster: l, config: Config{
		Address: "a",
		Zone:    "a",
		State:   &fakeState{located: map[string]command.Location{"a": {Zone: "a"}}},
		Progress: func(address string) wire.Progress {
			if address == "b" {
				return started
			}
			return wire.Progress{}
		},
	}}
	var u Locations
	update := func(want string) {
		t.Helper()
		require.NoError(t, u.Update(t.Context(), m, []string{"a", "b", "c"}))
		if got := strings.Join(l.done, ", "); got != want {
			t.Errorf("%q, want %q", got, want)
		}
		l.done = nil
	}
	update("propose")
	update("")
	started = wire.Progress{Incarnation: wire.Incarnation{1}, Start: wire.Start{Number: 2}}
	update("propose")
	if err := u.Update(t.Context(), m, []string{"d"}); !errors.Is(err, errs.ErrUnreachable) {
		t.Errorf("a member that does not answer: got %v, want ErrUnreachable", err)
	}
}

// If a joining node is bootstrapping a cluster or already belongs to a cluster, the error names
// that cluster's members.
func TestMayJoin(t *testing.T) {
	for _, test := range []struct {
		name string
		node membership.Hello
		want string // in the error; "" for none
	}{
		{"it waits", membership.Hello{Waiting: true}, ""},
		{"it bootstraps a cluster", membership.Hello{Initial: []string{"d", "e"}}, "about to bootstrap a cluster of [d e]"},
		{"it has a cluster", membership.Hello{Established: true, Members: []string{"d", "e"}}, "a member of a cluster of [d e]"},
		{
			"its peers have a cluster",
			membership.Hello{Established: true, Initial: []string{"d", "e"}},
			"the cluster of d, e; to add it to this one, start it with Join",
		},
	} {
		err := mayJoin(test.node)
		if test.want == "" && err != nil ||
			test.want != "" && (!errors.Is(err, errs.ErrPeerRefused) || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", test.name, err, test.want)
		}
	}
}

func TestMayAdmit(t *testing.T) {
	own, other := wire.ClusterID{1}, wire.ClusterID{2}
	for _, test := range []struct {
		name     string
		process  membership.Process
		own      wire.ClusterID
		wantKind error
	}{
		{"a member", membership.Process{Address: "a", Cluster: own}, own, nil},
		{"somebody else", membership.Process{Address: "elsewhere", Cluster: own}, own, errs.ErrNotMember},
		{"a member of another cluster", membership.Process{Address: "a", Cluster: other}, own, errs.ErrPeerRefused},
		{"before the leader knows its cluster", membership.Process{Address: "a", Cluster: own}, wire.ClusterID{}, consensus.ErrNotLeading},
	} {
		if err := mayAdmit(test.process, test.own, []string{"a", "b", "c"}); !errors.Is(err, test.wantKind) ||
			(err == nil) != (test.wantKind == nil) {
			t.Errorf("%s: %v, want %v", test.name, err, test.wantKind)
		}
	}
}
