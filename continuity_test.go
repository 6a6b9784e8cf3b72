package skiff

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	stdnet "net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/rpc/rpctest"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// logKinds lists the log stores; "" is in memory.
var logKinds = []LogStore{LogStoreBolt, LogStoreWAL, ""}

// keepOne is a retention policy that keeps one log entry after a snapshot.
var keepOne = raftlog.Retention{Entries: 1, Bytes: 1 << 30, Grown: 1 << 30}

// memoryLog returns an empty log in memory.
func memoryLog() *raftlog.Log {
	return logOver(raft.NewInmemStore(), raftlog.Config{Retention: keepOne})
}

// logOver returns an in-memory Raft log that keeps its entries in the given store.
func logOver(store raft.LogStore, c raftlog.Config) *raftlog.Log {
	log, err := raftlog.Open(func() (*raftlog.Stores, error) {
		s := raftlog.MemoryStores()
		s.Log = store
		return s, nil
	}, c)
	if err != nil {
		panic(err)
	}
	return log
}

// The members of a two-node cluster: a real node, and a peer that the test simulates.
const (
	realNode     = "/ip4/10.0.0.1/tcp/9490"
	scriptedNode = "/ip4/10.0.0.2/tcp/9490"
)

// agreed returns the entry at an index of the leader's log. The log has a configuration, a session
// registration, and then one put per entry. The first five entries are from term 1, the rest from
// term 5.
func agreed(index uint64) *raft.Log {
	l := &raft.Log{Index: index, Term: 5, Type: raft.LogCommand}
	if index <= 5 {
		l.Term = 1
	}
	switch index {
	case 1:
		l.Type = raft.LogConfiguration
		l.Data = raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
			{ID: realNode, Address: realNode}, {ID: scriptedNode, Address: scriptedNode},
		}})
	case 2:
		l.Data = command.EncodeRegister(command.Proof{})
	default:
		l.Data = writeEntry(index, 2, index, 0, ops(putOp(fmt.Sprintf("%02d", index), "agreed"))).Data
	}
	return stamped(l)
}

// stamped gives a command the stamp without which a follower refuses it.
func stamped(l *raft.Log) *raft.Log {
	if l.Type == raft.LogCommand {
		l.Extensions = command.EncodeStamp(command.Stamp{})
	}
	return l
}

// stale returns an uncommitted entry from a deposed leader of term 4.
func stale(index uint64) *raft.Log {
	l := writeEntry(index, 2, index, 0, ops(putOp(fmt.Sprintf("%02d", index), "stale")))
	l.Term = 4
	return stamped(l)
}

func history(of func(uint64) *raft.Log, first, last uint64) []*raft.Log {
	var logs []*raft.Log
	for i := first; i <= last; i++ {
		logs = append(logs, of(i))
	}
	return logs
}

// endpoint is a test node's RPC endpoint and Raft transport.
type endpoint struct {
	network   *rpc.Endpoint
	transport *consensus.Transport
}

func (e *endpoint) close(t *testing.T) {
	t.Helper()
	require.NoError(t, e.transport.Close())
	require.NoError(t, e.network.Close())
}

func newEndpoint(t *testing.T, net *memnet.Network, addr string, m *machine) *endpoint {
	t.Helper()
	return newEndpointIn(t, net, addr, m, rpctest.InNoCluster, nil)
}

// newEndpointIn returns the endpoint of a node in a cluster. serve handles its requests.
func newEndpointIn(
	t *testing.T, net *memnet.Network, addr string, m *machine, cluster rpctest.Node, serve wire.Handler,
) *endpoint {
	t.Helper()
	host := net.Host(addr)
	parsed, err := address.Parse(addr)
	require.NoError(t, err)
	l, err := host.Listen(t.Context(), parsed)
	require.NoError(t, err)

	n := rpc.New(rpc.Config{
		Address:   addr,
		Listener:  l,
		Transport: host,
		Timeout:   time.Minute,
		Node:      cluster,
		Services: rpc.Services{
			Node: serve,
			Snapshot: func(from string, c stdnet.Conn) error {
				return m.snapshots.transfers.Receive(t.Context(), from, flowcontrol.Receiver(c))
			},
		},
	})

	n.Serve()
	return &endpoint{
		n,
		newBareTransport(raftNetwork{network: n, onProgress: func(string) {}, timeout: time.Minute}, m.log),
	}
}

// damagedLog panics when one entry is read, as bbolt does for a damaged page.
type damagedLog struct {
	raft.LogStore
	index uint64
}

func (u damagedLog) GetLog(index uint64, l *raft.Log) error {
	if index == u.index {
		panic("page 7 already freed")
	}
	return u.LogStore.GetLog(index, l)
}

// raft panics if it cannot read an entry at startup. The node must return ErrCorrupt instead.
func TestStartWithGapInLog(t *testing.T) {
	mem := raft.NewInmemStore()
	logtest.Fill(t, mem, logtest.Span{1, 9, 1})
	m := freshMachine(t)
	log := logOver(damagedLog{mem, 5}, raftlog.Config{Retention: keepOne})
	_, transport := raft.NewInmemTransport("")

	r, err := newRaft(quietConfig(), m.fsm, log, m.snapshots, transport)

	if r != nil {
		t.Error("raft started, want an error")
	}
	if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "page 7") {
		t.Errorf("got %v, want ErrCorrupt with the panic's text", err)
	}
}

// bareMember is a consensus.Member without raft, which permits everything.
type bareMember struct{}

func (bareMember) Leader() raft.ServerAddress                      { return "" }
func (bareMember) Term() uint64                                    { return 0 }
func (bareMember) Voter() raft.ServerID                            { return "" }
func (bareMember) Permit(any) error                                { return nil }
func (bareMember) MayCampaign() error                              { return nil }
func (bareMember) MayLead(uint64) error                            { return nil }
func (bareMember) Stays() bool                                     { return false }
func (bareMember) WaitForBusyLeader()                              {}
func (bareMember) MayWait(raft.ServerID, uint64) bool              { return false }
func (bareMember) MayFollow(context.Context, string, uint64) error { return nil }

// bareLog is a log that reports all entries as durable immediately.
type bareLog struct{ *raftlog.Log }

func (bareLog) AwaitStored(<-chan struct{}, uint64) error { return nil }

func newBareTransport(n raftNetwork, log *raftlog.Log) *consensus.Transport {
	t := consensus.NewTransport(consensus.TransportConfig{
		Self:       n.network.Address(),
		Member:     bareMember{},
		Timeout:    n.timeout,
		RaftLogger: hclog.NewNullLogger(),
		Logger:     slog.New(slog.DiscardHandler),
	})
	t.Open(n, bareLog{log})
	return t
}

// follower is a node that can restart on a real disk, or in memory.
type follower struct {
	*crashNode
	net    *memnet.Network
	dir    string
	kind   LogStore
	volume disk.Volume
}

func newFollower(t *testing.T, net *memnet.Network, kind LogStore) *follower {
	t.Helper()
	f := &follower{net: net, dir: t.TempDir(), kind: kind}
	f.open(t)
	t.Cleanup(func() { f.close(t) })
	return f
}

func (f *follower) open(t *testing.T) {
	t.Helper()
	var d disk.Disk = disk.Memory{}
	if f.kind != "" {
		d = disk.Directory(f.dir)
	}

	var err error
	f.volume, err = d.Open(realNode, string(f.kind))
	require.NoError(t, err)
	root, err := f.volume.State()
	require.NoError(t, err)
	f.crashNode, err = openCrashNode(f.volume, root, nil)
	require.NoError(t, err)

	f.start(t, f.net, quietConfig())
}

func (f *follower) close(t *testing.T) {
	t.Helper()
	f.crashNode.close(t)
	require.NoError(t, f.volume.Close())
}

func (f *follower) restart(t *testing.T, s *crashLeader) {
	t.Helper()
	f.close(t)
	s.transport.CloseStreams() // its connections are to the old process
	f.open(t)
}

// newRaft starts a plain hashicorp/raft instance, without the safeguards that consensus.Raft adds.
func newRaft(
	c *raft.Config, f *fsm, log *raftlog.Log, snapshots *snapshotStore, t raft.Transport,
) (r *raft.Raft, err error) {
	err = log.StartRaft(func(entries raft.LogStore, stable raft.StableStore) (err error) {
		r, err = raft.NewRaft(c, f, entries, stable, snapshots, t)
		return err
	})
	return r, err
}

// quietConfig returns the configuration of a raft that never starts an election.
func quietConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID, c.Logger = realNode, hclog.NewNullLogger()
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = time.Hour, time.Hour, time.Hour
	c.SnapshotInterval, c.TrailingLogs = time.Hour, 1
	c.NoSnapshotRestoreOnStart = true
	return c
}

// newScripted returns a leader of term 6 that has applied the agreed entries up to last.
func newScripted(t *testing.T, net *memnet.Network, last uint64) *crashLeader {
	t.Helper()
	m := freshMachine(t)
	m.results(t, history(agreed, 1, last)...)
	s := newCrashLeader(t, net, m, 6)
	t.Cleanup(func() { s.close(t) })
	return s
}

func header() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(scriptedNode),
		Addr:            []byte(scriptedNode),
	}
}

// append sends consecutive entries as the leader of a term, and reports whether the follower
// accepted them.
func (s *crashLeader) append(
	t *testing.T, term uint64, prev storage.Position, commit uint64, entries ...*raft.Log,
) bool {
	t.Helper()
	var resp raft.AppendEntriesResponse
	require.NoError(t, s.transport.AppendEntries(realNode, realNode, &raft.AppendEntriesRequest{
		RPCHeader:         header(),
		Term:              term,
		PrevLogEntry:      prev.Index,
		PrevLogTerm:       prev.Term,
		LeaderCommitIndex: commit,
		Entries:           entries,
	}, &resp))
	return resp.Success
}

// appendAgreed sends the agreed entries from first to last, all committed.
func (s *crashLeader) appendAgreed(t *testing.T, first, last uint64) bool {
	t.Helper()
	var prev storage.Position
	if first > 1 {
		prev = storage.Position{Index: first - 1, Term: agreed(first - 1).Term}
	}
	return s.append(t, 6, prev, last, history(agreed, first, last)...)
}

// After a snapshot transfer, the follower accepts the entries after the snapshot, whatever was in
// its log. Otherwise the leader would send snapshots in a loop (hashicorp/raft issue 697).
func TestAppendAfterSnapshotTransfer(t *testing.T) {
	testmode.OnlyDeep(t)
	feed := func(commit uint64, logs ...[]*raft.Log) func(*testing.T, *crashLeader, *follower) {
		return func(t *testing.T, s *crashLeader, f *follower) {
			t.Helper()
			var prev storage.Position
			all := slices.Concat(logs...)
			if !s.append(t, 5, prev, commit, all...) {
				t.Fatal("the first entries are refused")
			}
			require.NoError(t, f.fsm.waitApplied(t.Context(), commit))
		}
	}

	thenCompact := func(before func(*testing.T, *crashLeader, *follower)) func(*testing.T, *crashLeader, *follower) {
		return func(t *testing.T, s *crashLeader, f *follower) {
			t.Helper()
			before(t, s, f)
			require.NoError(t, f.raft.Snapshot().Error())
			if first, err := f.log.FirstIndex(); err != nil || first != 6 {
				t.Fatalf("the log begins at %d, %v, want 6", first, err)
			}
		}
	}

	for _, test := range []struct {
		name    string
		prepare func(*testing.T, *crashLeader, *follower)
		at      uint64 // index of the leader's state
	}{
		{"an empty log", func(*testing.T, *crashLeader, *follower) {}, 10},
		{"a log that ends before", feed(5, history(agreed, 1, 5)), 10},
		{"a stale log that ends before", feed(5, history(agreed, 1, 5), history(stale, 6, 8)), 10},
		{"a log that ends there", feed(10, history(agreed, 1, 10)), 10},
		{"a log that continues", feed(5, history(agreed, 1, 12)), 10},
		{"a stale log that ends there", feed(5, history(agreed, 1, 5), history(stale, 6, 10)), 10},
		{"a stale log that continues", feed(5, history(agreed, 1, 5), history(stale, 6, 14)), 10},
		{"a stale log that begins right after it",
			thenCompact(feed(5, history(agreed, 1, 5), history(stale, 6, 14))), 5},
		{"a log that begins right after it", thenCompact(feed(5, history(agreed, 1, 9))), 5},
		{"a stale log that begins before it and continues",
			thenCompact(feed(5, history(agreed, 1, 5), history(stale, 6, 14))), 10},
	} {
		for _, kind := range logKinds {
			for _, restarts := range []bool{false, true} {
				if restarts && kind == "" {
					continue
				}
				t.Run(fmt.Sprintf("%s/%s/restarts %v", test.name, kind, restarts), func(t *testing.T) {
					bubble(t, func(t *testing.T) {
						net := memnet.New()
						f := newFollower(t, net, kind)
						s := newScripted(t, net, test.at)
						test.prepare(t, s, f)

						s.sendState(t)
						if restarts {
							f.restart(t, s)
						}

						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						defer cancel()
						if !s.appendAgreed(t, test.at+1, test.at+5) {
							t.Fatal("the entries after the snapshot transfer are refused")
						}
						require.NoError(t, f.fsm.waitApplied(ctx, test.at+5))
						if !s.appendAgreed(t, test.at+6, test.at+6) {
							t.Fatal("the next entry is refused")
						}
						require.NoError(t, f.fsm.waitApplied(ctx, test.at+6))
						f.check(t, test.at+6)

						if restarts {
							f.restart(t, s)
							f.check(t, test.at+6)
						}

						if !s.appendAgreed(t, test.at+7, test.at+7) {
							t.Fatal("the last entry is refused")
						}
						require.NoError(t, f.fsm.waitApplied(ctx, test.at+7))
						f.check(t, test.at+7)
					})
				})
			}
		}
	}
}

// check compares the state and the log with the agreed entries up to last.
func (f *follower) check(t *testing.T, last uint64) {
	t.Helper()
	var want []string
	for i := uint64(3); i <= last; i++ {
		want = append(want, fmt.Sprintf("%02d=agreed@%d", i, i))
	}
	if got := contents(t, f.fsm.Store()); !slices.Equal(got, want) {
		t.Errorf("the state is %q, want %q", got, want)
	}

	for _, s := range logtest.Spans(t, f.log) {
		if s.Term() == 4 || s.Last() > last {
			t.Errorf("the log has %v, want nothing stale up to %d", s, last)
		}
	}
	if got, err := f.log.LastIndex(); err != nil || got != last {
		t.Errorf("the log ends at %d, %v, want %d", got, err, last)
	}
}

var errBadDisk = logtest.ErrBadDisk

// If the term cannot be stored, raft stops, acknowledges no request, and can still be shut down.
// The same holds if the write fails during startup.
func TestFailedWriteOfTermStopsRaft(t *testing.T) {
	for _, atStart := range []bool{false, true} {
		t.Run(fmt.Sprintf("at start %v", atStart), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				failed := make(chan error, 1)
				disk := &logtest.Stable{StableStore: raft.NewInmemStore()}
				disk.Broken.Store(atStart)
				log, err := raftlog.Open(func() (*raftlog.Stores, error) {
					s := raftlog.MemoryStores()
					s.Stable = disk
					return s, nil
				}, raftlog.Config{GoroutineExited: func(err error) { failed <- err }})
				require.NoError(t, err)

				m := freshMachine(t)
				m.log = log
				net := memnet.New()
				e := newEndpoint(t, net, realNode, m)
				s := newScripted(t, net, 1)

				r, err := newRaft(quietConfig(), m.fsm, log, m.snapshots, e.transport)
				if atStart {
					if err == nil || r != nil {
						t.Errorf("got a raft instance: %t, and the error %v, want only an error", r != nil, err)
					}
					if err := <-failed; !errors.Is(err, errBadDisk) {
						t.Errorf("reported failure %v, want errBadDisk", err)
					}
					e.close(t)
					return
				}
				require.NoError(t, err)

				disk.Broken.Store(true)
				agreed := make(chan bool, 1)
				go func() {
					var resp raft.AppendEntriesResponse
					err := s.transport.AppendEntries(realNode, realNode,
						&raft.AppendEntriesRequest{RPCHeader: header(), Term: 9}, &resp)
					agreed <- err == nil && resp.Success
				}()

				if err := <-failed; !errors.Is(err, errBadDisk) {
					t.Errorf("reported failure %v, want errBadDisk", err)
				}

				require.NoError(t, r.Shutdown().Error())
				e.close(t)
				if <-agreed {
					t.Error("the follower acknowledged the request")
				}
				if term, err := log.Term(); err != nil || term != 0 {
					t.Errorf("term %d is stored, %v, want 0", term, err)
				}
			})
		})
	}
}

// wantCorrupt checks that err is ErrCorrupt, and that its message contains what and the repair
// advice.
func wantCorrupt(t *testing.T, err error, what string) {
	t.Helper()
	if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), what) ||
		!strings.Contains(err.Error(), errs.RepairAdvice) {
		t.Errorf("got %v, want ErrCorrupt about %s, with repair advice", err, what)
	}
}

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
		{name: "no entries, after an installed state", matching: 5, install: 10, prev: 10, commit: 12, want: 10},
		{name: "no entries, after the matching entries", matching: 5, prev: 5, commit: 8, want: 5},
		{name: "duplicate entries", matching: 8, prev: 5, entries: history(agreed, 6, 8), commit: 10, want: 8},
		{
			name:     "entries beyond the commit index",
			matching: 8,
			prev:     5,
			entries:  history(agreed, 6, 8),
			commit:   7,
			want:     7,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				const last = 14
				net := memnet.New()
				f := newFollower(t, net, "")
				s := newScripted(t, net, max(test.install, 1))

				if !s.append(t, 5, storage.Position{}, 5,
					append(history(agreed, 1, test.matching), history(stale, test.matching+1, last)...)...) {
					t.Fatal("the first entries are refused")
				}
				if test.install > 0 {
					s.sendState(t)
				}

				if !s.append(t, 6, storage.Position{Index: test.prev, Term: agreed(test.prev).Term},
					test.commit, test.entries...) {
					t.Fatal("the request is refused")
				}
				if got := f.raft.CommitIndex(); got != max(test.want, test.install) {
					t.Errorf("commit index %d, want %d", got, test.want)
				}

				if !s.appendAgreed(t, test.want+1, last) {
					t.Fatal("the right entries are refused")
				}
				require.NoError(t, f.fsm.waitApplied(t.Context(), last))

				right := freshMachine(t)
				right.results(t, history(agreed, 1, last)...)
				if got, want := contents(t, f.fsm.Store()), contents(t, right.Store()); !slices.Equal(got, want) {
					t.Errorf("the state is %q, want %q", got, want)
				}
			})
		})
	}
}
