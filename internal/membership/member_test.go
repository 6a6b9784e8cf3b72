package membership

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// world fakes the dependencies of a Member: raft, network and disk. Its fields hold their canned
// responses. A test changes the fields with the lock held.
type world struct {
	t *testing.T

	mu           sync.Mutex
	identity     datadir.Identity
	members      statemachine.Members
	servers      []raft.Server
	leader       string
	heard        uint64 // the term of the latest request from the leader, addrB
	commit       uint64
	hellos       map[string]Hello // by address; other nodes are unreachable
	status       Status
	statusErr    error            // the error for status requests, if any
	compared     *Comparison      // every node's reply to Compare; nil: no reply
	admitted     storage.Position // the position that Admit returns; zero: the leader refuses
	located      map[string]command.Location
	readmits     map[string]uint64 // the log index of the latest admission at an address
	admits       int               // number of admission requests
	refused      error             // the error for admission requests, if any
	full         bool              // identity updates fail with a full disk
	joinRequests []JoinRequest     // join requests received
	refusal      error             // the error for join requests
	updating     func()            // called before each change of identity; may be nil
	comparing    func()            // called before each reply to Compare; may be nil
	warnings     []error
	failure      error
	removed      bool

	log   *raftlog.Log
	state *storage.Store
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, identity: datadir.NewIdentity(addrA, ""), hellos: map[string]Hello{}}
	w.log = logOver(t, raft.NewInmemStore(), raftlog.Config{})
	var err error
	w.state, err = storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, errors.Join(w.log.Close(), w.state.Close()))
		time.Sleep(2 * time.Second) // a goleveldb goroutine exits late
	})
	return w
}

// apply advances the applied state to index.
func (w *world) apply(index uint64) {
	w.t.Helper()
	var b storage.Batch
	require.NoError(w.t, b.SetApplied(storage.Position{Index: index, Term: 1}))
	require.NoError(w.t, w.state.Write(&b))
}

// hasLog creates a log whose last index is last.
func (w *world) hasLog(last uint64) {
	w.t.Helper()
	for i := uint64(1); i <= last; i++ {
		require.NoError(w.t, w.log.StoreLog(&raft.Log{Index: i, Term: 1, Type: raft.LogNoop}))
	}
	require.NoError(w.t, w.log.SetTerm(1))
	w.servers = serversOf(threeAddrs...)
}

func serversOf(addrs ...string) (all []raft.Server) {
	for _, a := range addrs {
		all = append(all, raft.Server{ID: raft.ServerID(a), Address: raft.ServerAddress(a)})
	}
	return all
}

// open starts the node with options in c.
func (w *world) open(c Config) *Member {
	w.t.Helper()
	c.Address, c.HeartbeatTimeout, c.ElectionTimeout, c.RPCTimeout = addrA, time.Second, time.Second, time.Second
	c.Pause = func(ctx context.Context, _ int, early <-chan struct{}) error {
		select {
		case <-time.After(time.Second):
		case <-early:
		case <-ctx.Done():
			return ctx.Err()
		}
		return nil
	}
	c.Cluster, c.Directory, c.Log, c.Fence, c.State = &ClusterID{}, w, w.log, NewFence(func() {}), w
	c.Raft, c.Network, c.Node, c.Logger = worldRaft{w}, worldNetwork{w}, w, slog.New(slog.DiscardHandler)
	m, err := Open(c)
	require.NoError(w.t, err)
	return m
}

// run runs the member's background work for a while.
func (w *world) run(m *Member, d time.Duration) {
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	m.Run(ctx)
}

func locked[T any](w *world, get func() T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return get()
}

func (w *world) Identity() datadir.Identity {
	return locked(w, func() datadir.Identity { return w.identity })
}

func (w *world) Update(change func(*datadir.Identity)) error {
	if w.updating != nil {
		w.updating()
	}
	return locked(w, func() error {
		if w.full {
			return syscall.ENOSPC
		}
		change(&w.identity)
		return nil
	})
}

func (w *world) SetClusterID(id string) error {
	return locked(w, func() error { return w.identity.SetClusterID("", id) })
}

func (w *world) Members() statemachine.Members {
	return locked(w, func() statemachine.Members { return w.members })
}

func (w *world) Applied() uint64 { return 0 }

func (w *world) Admitted(address string) (_ statemachine.Admission, known bool) {
	return statemachine.Admission{Index: w.readmits[address]}, w.readmits[address] > 0
}
func (w *world) Location(address string) command.Location { return w.located[address] }
func (w *world) Store() *storage.Store                    { return w.state }

func (w *world) Warn(err error, _ string, _ ...any) {
	locked(w, func() any { w.warnings = append(w.warnings, err); return nil })
}
func (w *world) Changed()        {}
func (w *world) Removed()        { locked(w, func() any { w.removed = true; return nil }) }
func (w *world) Fail(err error)  { locked(w, func() any { w.failure = err; return nil }) }
func (w *world) Diverged(uint64) { w.Fail(errors.New("diverged")) }
func (w *world) Failed() bool    { return locked(w, func() bool { return w.failure != nil }) }

type worldRaft struct{ *world }

func (r worldRaft) Leader() string { return locked(r.world, func() string { return r.leader }) }
func (r worldRaft) Servers() []raft.Server {
	return locked(r.world, func() []raft.Server { return r.servers })
}
func (r worldRaft) CommitIndex() uint64 { return locked(r.world, func() uint64 { return r.commit }) }
func (r worldRaft) CurrentTerm() uint64 { term, _ := r.log.Term(); return term }
func (r worldRaft) LastIndex() uint64   { last, _ := r.log.LastIndex(); return last }
func (r worldRaft) LatestLeader() (leader string, term uint64) {
	return addrB, locked(r.world, func() uint64 { return r.heard })
}

func (r worldRaft) Bootstrap(_ context.Context, voters []string) error {
	return locked(r.world, func() error { r.servers = serversOf(voters...); return nil })
}
func (r worldRaft) ReadApplied(context.Context) (uint64, error) { return 0, consensus.ErrNotLeading }
func (r worldRaft) Match(string) (term, index uint64)           { return 0, 0 }
func (r worldRaft) RecheckMatch(string)                         {}
func (r worldRaft) CampaignNow() error                          { return nil }
func (r worldRaft) SetPeerStickiness(string, time.Duration)     {}

type worldNetwork struct{ *world }

func (n worldNetwork) Hello(_ context.Context, peer string) (h Hello, err error) {
	return h, locked(n.world, func() error {
		known := false
		if h, known = n.hellos[peer]; !known {
			return errs.ErrUnreachable
		}
		return nil
	})
}

func (n worldNetwork) Introduce(ctx context.Context, place string) (Introduction, error) {
	h, err := n.Hello(ctx, place)
	return Introduction{Address: h.Address, Cluster: h.Cluster}, err
}

func (n worldNetwork) HelloAnyCluster(ctx context.Context, peer string) (Hello, error) {
	return n.Hello(ctx, peer)
}

func (n worldNetwork) Listening() rpc.Listening             { return rpc.Listening{} }
func (n worldNetwork) CallAsMember(context.Context, string) {}

func (n worldNetwork) Compare(context.Context, string, Entry) (Comparison, error) {
	if n.comparing != nil {
		n.comparing()
	}
	return locked(n.world, func() Comparison {
			if n.compared == nil {
				return Comparison{}
			}
			return *n.compared
		}), locked(n.world, func() error {
			if n.compared == nil {
				return errs.ErrUnreachable
			}
			return nil
		})
}

func (n worldNetwork) Status(context.Context, string, Process) (Status, error) {
	return locked(n.world, func() Status { return n.status }), locked(n.world, func() error { return n.statusErr })
}

func (n worldNetwork) Admit(context.Context, string, Process) (entry storage.Position, err error) {
	entry = locked(n.world, func() storage.Position { n.admits++; return n.admitted })
	if entry.Index == 0 {
		return entry, cmp.Or(n.refused, errs.ErrNoLeader)
	}
	return entry, nil
}

func (n worldNetwork) RequestJoin(_ context.Context, _ string, p JoinRequest) error {
	return locked(n.world, func() error { n.joinRequests = append(n.joinRequests, p); return n.refusal })
}

// follower returns the Hello of a member of a cluster of three, whose leader is C.
func follower() Hello {
	return Hello{
		Address:     addrB,
		Initial:     threeAddrs,
		Members:     threeAddrs,
		Voters:      threeAddrs,
		Cluster:     wire.ClusterID{1},
		Established: true,
		Leader:      addrC,
		Start:       started,
	}
}

// TestSingleNodeLifecycle checks a node's behavior after its start, depending on its data and on
// its peers' replies.
func TestSingleNodeLifecycle(t *testing.T) {
	founders := Config{Peers: threeAddrs[1:], Expect: 3}
	for _, test := range []struct {
		name   string
		config Config
		given  func(w *world)
		want   func(m *Member, w *world) bool
	}{
		{"it bootstraps with all its peers", founders, func(w *world) {
			w.hellos[addrB] = agreed(expecting(addrB, threeAddrs...))
			w.hellos[addrC] = agreed(expecting(addrC, threeAddrs...))
		}, func(m *Member, w *world) bool { return m.Admitted() && len(w.servers) == 3 }},
		{"it does not bootstrap alone", founders, func(*world) {}, func(m *Member, w *world) bool {
			return !m.Admitted() && len(w.servers) == 0
		}},
		{"with an empty disk it is admitted", founders, func(w *world) {
			w.hellos[addrB], w.admitted = follower(), storage.Position{Index: 9, Term: 2}
		}, func(m *Member, w *world) bool {
			return m.Identity().Index == 9 && w.identity.AdmittedIndex == 9 && w.identity.ClusterID != "" && len(w.servers) == 0
		}},
		{"with its data it takes part at once", founders, func(w *world) { w.hasLog(3) }, func(m *Member, w *world) bool {
			return m.IsMember() && m.Permit(&raft.AppendEntriesRequest{Term: 1}) == nil
		}},
		{"it sends a join request", Config{Join: threeAddrs[1:2]}, func(w *world) {
			w.hellos[addrB] = follower()
		}, func(_ *Member, w *world) bool {
			if len(w.joinRequests) != 1 {
				return false
			}
			sent := w.joinRequests[0]
			return sent.Call != 0 && sent == JoinRequest{Address: addrA, Call: sent.Call}
		}},
		{"it stops when it was removed", founders, func(w *world) {
			w.hasLog(3)
			w.hellos[addrB], w.status = follower(), Status{Index: 20}
		}, func(_ *Member, w *world) bool {
			return errors.Is(w.failure, errs.ErrNodeRemoved) && w.removed && w.identity.Gone == datadir.Removed
		}},
		{"it goes on as a member without a leader", founders, func(w *world) {
			w.hasLog(3)
			w.hellos[addrB], w.status = follower(), Status{Member: true, Index: 20}
		}, func(m *Member, w *world) bool { return m.IsMember() && w.failure == nil }},
		{"it is readmitted after a rollback", founders, func(w *world) {
			w.hasLog(3)
			w.identity.RolledBack = true
			w.hellos[addrB], w.status, w.admitted = follower(), Status{Member: true, Index: 20}, storage.Position{Index: 9, Term: 2}
		}, func(m *Member, w *world) bool {
			return m.Admitted() && !w.identity.RolledBack && m.Identity().Index == 9
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				test.given(w)
				m := w.open(test.config)
				w.run(m, 20*time.Second)
				if !test.want(m, w) {
					t.Errorf("it is %+v, with %+v; it has failed with %v", m.Hello(), w.identity, w.failure)
				}
			})
		})
	}
}

// A node that cannot record its admission stops, and does not request admission again.
func TestFailedWriteOfAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.hellos[addrB], w.admitted = follower(), storage.Position{Index: 9, Term: 2}
		m := w.open(Config{Peers: threeAddrs[1:]})
		w.full = true
		w.run(m, time.Second/2)
		if !errors.Is(w.failure, syscall.ENOSPC) || w.admits != 1 || m.Admitted() {
			t.Errorf("got the failure %v after %d admissions, admitted: %v; want ENOSPC after 1, and not admitted",
				w.failure, w.admits, m.Admitted())
		}
	})
}

// A cluster may refuse a node permanently. The node keeps asking, and rate-limits its warnings.
func TestWarningsOfRefusedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.hellos[addrB], w.refusal = follower(), errs.ErrPeerRefused
		m := w.open(Config{Join: threeAddrs[1:2]})
		w.run(m, sameReasonEvery+time.Minute)
		if len(w.joinRequests) < 100 {
			t.Errorf("got %d join requests, want at least 100", len(w.joinRequests))
		}
		if len(w.warnings) != 2 { // one at once, and one after sameReasonEvery
			t.Errorf("got %d warnings, want 2", len(w.warnings))
		}
		if err := m.Bootstrapper.Problem(); !errors.Is(err, errs.ErrPeerRefused) {
			t.Errorf("got the problem %v, want ErrPeerRefused", err)
		}
	})
}

// The leader refuses to promote a nonvoter. That is a problem only if the node is still a member.
func TestRefusedPromotion(t *testing.T) {
	for name, test := range map[string]struct {
		status                   Status
		statusErr                error
		wantProblem, wantFailure error
	}{
		"member":         {status: Status{Member: true, Index: 9}, wantProblem: errs.ErrPeerRefused},
		"removed":        {status: Status{Index: 9}, wantFailure: errs.ErrNodeRemoved},
		"unknown status": {statusErr: errs.ErrUnreachable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.hasLog(3)
				w.members = statemachine.Members{Index: 1, List: []statemachine.Member{{Address: addrA}}}
				w.hellos[addrB], w.refusal = follower(), errs.ErrPeerRefused
				w.status, w.statusErr = test.status, test.statusErr

				m := w.open(Config{Join: threeAddrs[1:2]})
				w.run(m, time.Second/2) // shorter than the interval of watchStatus

				problem := m.Bootstrapper.Problem()
				if !errors.Is(problem, test.wantProblem) || !errors.Is(w.failure, test.wantFailure) {
					t.Errorf("got the problem %v and the failure %v, want %v and %v",
						problem, w.failure, test.wantProblem, test.wantFailure)
				}
			})
		})
	}
}

// A peer has recorded more progress for a node than the node has on disk. From then on the node
// takes no part in Raft, unless the cluster has since committed an entry with it, there is no other
// voter, or the peer has applied different entries.
func TestRolledBackNodeDoesNotVote(t *testing.T) {
	for _, test := range []struct {
		name       string
		remembered uint64 // index
		committed  uint64
		servers    []string
		compared   *Comparison
		takesPart  bool
	}{
		{"further", 9, 0, threeAddrs, nil, false},
		{"further, with the same history", 9, 0, threeAddrs, &Comparison{Has: Same, Applied: Entry{Index: 9, Term: 1}}, false},
		{"further, and the peer has another history", 9, 0, threeAddrs, &Comparison{Has: Other, Applied: Entry{Index: 9, Term: 2}}, true},
		{
			"further, and the peer has a shorter other history", 9, 0, threeAddrs,
			&Comparison{Has: Missing, Applied: Entry{Index: 2, Term: 2}}, true,
		},
		{"further, and the peer is behind", 9, 0, threeAddrs, &Comparison{Has: Missing, Applied: Entry{Index: 2, Term: 1}}, false},
		{"not further", 3, 0, threeAddrs, nil, true},
		{"something was committed since", 9, 3, threeAddrs, nil, true},
		{"the only voter", 9, 0, threeAddrs[:1], nil, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.apply(3)
			w.compared = test.compared
			w.identity.Start = 1 // a disk is restored before a restart
			w.commit, w.servers, w.identity.ClusterID = test.committed, serversOf(test.servers...), wire.ClusterID{1}.String()
			m := w.open(Config{Peers: threeAddrs[1:]})
			before := m.Identity()

			w.updating = func() { // the update can be slow on a slow disk
				if m.Admitted() || m.Identity().Incarnation == before.Incarnation {
					t.Errorf("%s: it could be readmitted as what it was", test.name)
				}
			}
			m.RollbackDetector.PeerConnected(addrB, rpc.HandshakeID{ClusterID: wire.ClusterID{1}}, wire.Greeting{
				Start:    started,
				Recalled: wire.Progress{Incarnation: before.Incarnation, Start: m.thisStart, Term: 1, Index: test.remembered},
			}, true)

			if test.committed == 0 && test.remembered > 3 && len(test.servers) > 1 && m.Permit(&raft.AppendEntriesRequest{Term: 9}) == nil {
				t.Errorf("%s: it takes part before it knows why", test.name)
			}

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			m.RollbackDetector.watchSuspicions(ctx)
			if (m.Permit(&raft.AppendEntriesRequest{Term: 9}) == nil) != test.takesPart {
				t.Errorf("%s: Permit returned %v, want permission: %v",
					test.name, m.Permit(&raft.AppendEntriesRequest{Term: 9}), test.takesPart)
			}
			if m.Admitted() != test.takesPart {
				t.Errorf("%s: got Admitted = %v, want %v", test.name, m.Admitted(), test.takesPart)
			}
			if m.RolledBack() == test.takesPart {
				t.Errorf("%s: got RolledBack = %v, want %v", test.name, m.RolledBack(), !test.takesPart)
			}
			if (m.Identity() == before) != test.takesPart {
				t.Errorf("%s: got the identity %+v after %+v, want it unchanged: %v", test.name, m.Identity(), before, test.takesPart)
			}
		})
	}
}

// The cluster can permanently refuse a rolled-back node, for example because its version is too
// old.
func TestRefusedRolledBackNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.hasLog(3)
		w.identity.RolledBack = true
		w.hellos[addrB], w.status, w.refused = follower(), Status{Member: true, Index: 20}, errs.ErrPeerRefused
		m := w.open(Config{Peers: threeAddrs[1:]})
		w.run(m, 20*time.Second)
		if err := m.Bootstrapper.Problem(); !errors.Is(err, errs.ErrPeerRefused) || !errors.Is(err, errs.ErrRolledBack) ||
			len(w.warnings) != 1 {
			t.Errorf("got the problem %v and the warnings %v, want ErrPeerRefused with ErrRolledBack, and 1 warning",
				err, w.warnings)
		}
	})
}

// A leader that hands over at once leads too briefly to be seen. Its term still shows that a quorum
// runs, so a node that leaves must keep waiting.
func TestLeaveOnStopWaitsAnewInEachTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 3 * time.Second // two heartbeat timeouts and an election timeout
		const electedAfter = 2 * time.Second
		w := newWorld(t)
		w.hasLog(3)
		m := w.open(Config{})
		begun := time.Now()

		err := m.LeaveOnStop(t.Context(), func(ctx context.Context) error {
			time.Sleep(electedAfter)
			require.NoError(t, w.log.SetTerm(2))
			<-ctx.Done()
			return context.Cause(ctx)
		}, errs.ErrQuorum)

		if !errors.Is(err, errLeaderless) {
			t.Errorf("got %v, want errLeaderless", err)
		}
		if waited := time.Since(begun); waited < electedAfter+patience {
			t.Errorf("gave up after %v, want at least %v", waited, electedAfter+patience)
		}
	})
}

// TestLeaveOnStop checks what a node records when it leaves because it stops.
func TestLeaveOnStop(t *testing.T) {
	errRefused := errors.New("refused")
	for _, test := range []struct {
		name   string
		leader string
		answer error
		gone   string
	}{
		{"agreed", addrB, nil, datadir.Left},
		{"refused", addrB, errRefused, ""},
		{"no answer", addrB, errs.ErrUnreachable, datadir.Leaving},
		{"no leader", "", nil, datadir.Leaving},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.leader = test.leader
			m := w.open(Config{Peers: threeAddrs[1:]})
			err := m.LeaveOnStop(t.Context(), func(ctx context.Context) error {
				if w.leader == "" {
					<-ctx.Done()
					return context.Cause(ctx)
				}
				return test.answer
			}, errRefused)
			if w.identity.Gone != test.gone || (err == nil) != (test.gone == datadir.Left) || w.removed != (err == nil) {
				t.Errorf("%s: %v, and recorded %q, want %q", test.name, err, w.identity.Gone, test.gone)
			}
		})
	}
}
