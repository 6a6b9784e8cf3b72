package consensus_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Reproductions of raft hanging, panicking or failing to elect a leader. See upstream_test.go.

// A follower has stale entries at and after the index of a snapshot that it installs. It rejects
// the entries that follow the snapshot, no matter how often it installs the snapshot.
func TestUpstreamSnapshotIsInstalledForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(silent))
		r.peers.appendEntries(t, &raft.AppendEntriesRequest{
			RPCHeader:    from("b"),
			Term:         1,
			PrevLogEntry: 1,
			PrevLogTerm:  1,
			Entries:      entries(1, 2, "stale", "stale", "stale"),
		})
		for range 3 {
			installed := ask[raft.InstallSnapshotResponse](t, r.peers, &raft.InstallSnapshotRequest{
				RPCHeader:          from("c"),
				SnapshotVersion:    1,
				Term:               2,
				LastLogIndex:       3,
				LastLogTerm:        2,
				Size:               5,
				Configuration:      raft.EncodeConfiguration(r.GetConfiguration().Configuration()),
				ConfigurationIndex: 1,
			}, strings.NewReader("state"))
			next := r.peers.appendEntries(t, &raft.AppendEntriesRequest{
				RPCHeader:    from("c"),
				Term:         2,
				PrevLogEntry: 3,
				PrevLogTerm:  2,
				Entries:      entries(2, 4, "agreed"),
			})
			if !installed.Success || next.Success {
				fixed(t, "internal/storage/raftlog/base.go")
			}
		}
	})
}

// A follower rejects an entry that was sent on a pipeline. If the leader has more to send at that
// moment, it never sends the follower an entry again, while heartbeats continue.
func TestUpstreamFollowerGetsNothingAfterARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := newPeers(agree)
		s := inMemory()
		log := &hookedLog{LogStore: s.log}
		s.log = log
		follower := newRefusing()
		peers.pipeline = follower.pipeline
		r := startPlain(t, s, peers)
		t.Cleanup(func() { require.NoError(t, follower.end()) }) // before Shutdown, which would not return
		r.leads()

		slowly := func(uint64) { time.Sleep(time.Millisecond) } // so that more entries queue up
		log.afterGet.Store(&slowly)

		for range 100 { // raft chooses between two channels at random
			for range 10 {
				r.Apply([]byte("x"), 0)
				time.Sleep(time.Millisecond)
			}
			time.Sleep(time.Minute)
			if time.Since(*follower.latest.Load()) > 30*time.Second {
				return
			}
		}
		fixed(t, "pipeline.go")
	})
}

// refusing is b at the other end of raft's network transport. It rejects all entries from a
// pipeline.
type refusing struct {
	*raft.NetworkTransport
	conns  chan net.Conn
	closed chan struct{}
	latest atomic.Pointer[time.Time] // when the latest request arrived

	mu        sync.Mutex
	pipelines []raft.AppendPipeline
}

func newRefusing() *refusing {
	f := &refusing{conns: make(chan net.Conn), closed: make(chan struct{})}
	f.NetworkTransport = raft.NewNetworkTransport(loop{f}, 1, 10*time.Second, io.Discard)
	go func() {
		for {
			select {
			case rpc := <-f.Consumer():
				now := time.Now()
				f.latest.Store(&now)
				r := rpc.Command.(*raft.AppendEntriesRequest)
				rpc.Respond(&raft.AppendEntriesResponse{Term: r.Term, Success: len(r.Entries) == 0}, nil)
			case <-f.closed:
				return
			}
		}
	}()
	return f
}

func (f *refusing) end() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pipelines {
		_ = p.Close()
	}
	return f.Close()
}

func (f *refusing) pipeline(to raft.ServerID) (raft.AppendPipeline, error) {
	if to != "b" {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	p, err := f.AppendEntriesPipeline(to, "b")
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pipelines = append(f.pipelines, p)
	return p, err
}

// loop connects a transport with itself.
type loop struct{ f *refusing }

func (l loop) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	here, there := net.Pipe()
	l.f.conns <- there
	return here, nil
}

func (l loop) Accept() (net.Conn, error) {
	select {
	case c := <-l.f.conns:
		return c, nil
	case <-l.f.closed:
		return nil, net.ErrClosed
	}
}

func (l loop) Close() error   { close(l.f.closed); return nil }
func (l loop) Addr() net.Addr { return &net.UnixAddr{Name: "b"} }

// Leadership is transferred twice to an unresponsive follower, and then the term changes. When the
// node becomes the leader again, it rejects all writes.
func TestUpstreamNoWritesAfterATransfer(t *testing.T) {
	dies(t, "transfer.go", "no writes any more", func(t *testing.T) {
		var hangs atomic.Bool
		back := make(chan struct{})
		r := startPlain(t, inMemory(), newPeers(func(to raft.ServerID, request any) any {
			if to == "b" && !isHeartbeat(request) && hangs.Load() {
				<-back
			}
			return agree(to, request)
		}))
		r.leads()

		hangs.Store(true)
		require.NoError(t, r.Apply([]byte("x"), 0).Error())

		for range 2 {
			if r.LeadershipTransferToServer("b", "b").Error() == nil {
				t.Fatal("transferred")
			}
			time.Sleep(time.Minute)
		}

		r.peers.appendEntries(t, &raft.AppendEntriesRequest{
			RPCHeader:    from("c"),
			Term:         r.CurrentTerm() + 1,
			PrevLogEntry: 1,
			PrevLogTerm:  1,
		})
		synctest.Wait()
		close(back)
		r.leads()

		time.Sleep(time.Minute)
		if err := r.Apply([]byte("y"), 0).Error(); errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			panic("no writes any more: " + err.Error())
		}
	})
}

// While a leader that transfers its leadership waits for a follower's reply, it sends requests to
// the follower in a busy loop.
func TestUpstreamTransferIsABusyLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 1000
		var holding atomic.Bool
		enough := make(chan struct{})
		peers := newPeers(agree)
		peers.pipeline = func(to raft.ServerID) (raft.AppendPipeline, error) {
			return &longPipeline{answered: make(chan raft.AppendFuture, 10*many), hold: func(sent int) bool {
				if to != "b" || !holding.Load() {
					return false
				}
				if sent == many {
					close(enough)
				}
				return true
			}}, nil
		}
		r := startPlain(t, inMemory(), peers)
		r.leads()
		time.Sleep(time.Second) // until both followers have a pipeline
		holding.Store(true)
		r.Apply([]byte("x"), 0)
		synctest.Wait()
		begun := time.Now()
		transferred := r.LeadershipTransferToServer("b", "b")
		select {
		case <-enough:
			holding.Store(false)
		case <-time.After(time.Millisecond): // never while raft is busy
		}
		if time.Since(begun) > 0 {
			fixed(t, "transfer.go")
		}
		_ = transferred.Error()
	})
}

// longPipeline buffers many requests. The replies to held requests are delivered together with the
// reply to the next request that is not held.
type longPipeline struct {
	hold     func(sent int) bool
	backlog  []appended
	answered chan raft.AppendFuture
}

type appended struct {
	raft.AppendFuture // not used
	request           *raft.AppendEntriesRequest
	response          *raft.AppendEntriesResponse
}

func (a appended) Start() time.Time                      { return time.Now() }
func (a appended) Request() *raft.AppendEntriesRequest   { return a.request }
func (a appended) Response() *raft.AppendEntriesResponse { return a.response }

func (p *longPipeline) AppendEntries(r *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.backlog = append(p.backlog, appended{request: r, response: agree("", r).(*raft.AppendEntriesResponse)})
	if !p.hold(len(p.backlog)) {
		for _, a := range p.backlog {
			p.answered <- a
		}
		p.backlog = nil
	}
	return nil, nil
}

func (p *longPipeline) Consumer() <-chan raft.AppendFuture { return p.answered }
func (p *longPipeline) Close() error                       { return nil }

// A node was asked to take over leadership, but a heartbeat arrived at that moment, so it did not
// campaign. When it loses its leader later, its vote requests still have the LeadershipTransfer
// flag. Other nodes would then vote for it even if they have a leader, and there is no pre-vote.
func TestUpstreamMarkOfATransferOutlivesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := make(chan any, 10)
		r := startPlain(t, inMemory(), newPeers(func(_ raft.ServerID, request any) any {
			asked <- request
			return nil
		}))

		heartbeat := &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 2}
		var once atomic.Bool
		r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if o.Data == raft.Candidate && once.CompareAndSwap(false, true) {
				r.peers.appendEntries(t, heartbeat)
			}
			return false
		}))

		r.peers.appendEntries(t, heartbeat)
		ask[raft.TimeoutNowResponse](t, r.peers, &raft.TimeoutNowRequest{RPCHeader: from("b")}, nil)
		synctest.Wait()
		if r.State() != raft.Follower || len(asked) > 0 {
			t.Fatalf("it is a %v, and has asked %d times; want a follower that has not asked", r.State(), len(asked))
		}

		if vote, ok := (<-asked).(*raft.RequestVoteRequest); !ok || !vote.LeadershipTransfer {
			fixed(t, "campaign.go (dropStaleTransferFlag)")
		}
	})
}

// The leader of term 2 has asked a follower to take over leadership, and the message is delayed.
// The follower campaigns against the leader of term 5.
func TestUpstreamLateTimeoutNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := make(chan any, 10)
		r := startPlain(t, inMemory(), newPeers(func(_ raft.ServerID, request any) any {
			asked <- request
			return nil
		}))
		r.peers.appendEntries(t, &raft.AppendEntriesRequest{RPCHeader: from("c"), Term: 5})
		ask[raft.TimeoutNowResponse](t, r.peers, &raft.TimeoutNowRequest{RPCHeader: from("b")}, nil)
		synctest.Wait()
		if r.CurrentTerm() == 5 || len(asked) == 0 {
			fixed(t, "campaign.go (Campaign)")
		}
	})
}

// A follower wins an election just before it records the sender of a heartbeat as its leader. For
// as long as it leads, it names its predecessor as the leader.
func TestUpstreamLeaderNamesItsPredecessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, leader := electedDuringHeartbeat(t).LeaderWithID(); leader == "a" {
			fixed(t, "leadership.go (leaderOf)")
		}
	})
}

// electedDuringHeartbeat returns a leader that has handled a late heartbeat of its predecessor, "b".
func electedDuringHeartbeat(t *testing.T) *plainRaft {
	t.Helper()
	r := startPlain(t, inMemory(), newPeers(agree))
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 2}
	r.peers.appendEntries(t, heartbeat)

	goOn, noted := make(chan struct{}), make(chan struct{})
	var once atomic.Bool
	r.peers.decoding = func() {
		if once.CompareAndSwap(false, true) {
			<-goOn
		}
	}
	go func() {
		defer close(noted)
		r.peers.appendEntries(t, heartbeat)
	}()
	synctest.Wait()

	ask[raft.TimeoutNowResponse](t, r.peers, &raft.TimeoutNowRequest{RPCHeader: from("b")}, nil)
	r.leads()
	close(goOn)
	<-noted
	return r
}

// VerifyLeader accepts the reply to a heartbeat that was sent a second before the call.
func TestUpstreamVerifyLeaderCountsOldHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		answer, end := make(chan struct{}), make(chan struct{})
		var latest atomic.Pointer[time.Time]
		r := startPlain(t, inMemory(), newPeers(func(to raft.ServerID, request any) any {
			if slow.Load() {
				now := time.Now()
				latest.Store(&now)
				select {
				case <-answer:
				case <-end:
				}
			}
			return agree(to, request)
		}))
		defer close(end)
		r.leads()
		slow.Store(true)
		time.Sleep(300 * time.Millisecond) // all of raft's sending goroutines are now waiting for replies
		asked := time.Now()
		verified := r.VerifyLeader()
		synctest.Wait()
		if !latest.Load().Before(asked) {
			t.Fatal("a request was sent after the question")
		}
		answer <- struct{}{}
		if verified.Error() != nil || time.Since(asked) > 0 {
			fixed(t, "acks.go")
		}
	})
}

// A follower has missed the entry that made d a voter. It does not vote for d, whose log is longer,
// even if no leader can be elected without its vote.
func TestUpstreamNoVoteForANewVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(silent))
		pre := ask[raft.RequestPreVoteResponse](t, r.peers,
			&raft.RequestPreVoteRequest{RPCHeader: from("d"), Term: 2, LastLogIndex: 9, LastLogTerm: 1}, nil)
		vote := ask[raft.RequestVoteResponse](t, r.peers,
			&raft.RequestVoteRequest{RPCHeader: from("d"), Term: 2, LastLogIndex: 9, LastLogTerm: 1}, nil)
		if pre.Granted || vote.Granted {
			fixed(t, "stickiness.go (bypassVoterCheck)")
		}
	})
}

// hangingLog blocks writes while it is armed.
type hangingLog struct {
	raft.LogStore
	hangs chan struct{} // closed at the end
	armed atomic.Bool
}

func (h *hangingLog) StoreLogs(logs []*raft.Log) error {
	if h.armed.Load() {
		<-h.hangs
	}
	return h.LogStore.StoreLogs(logs)
}

// A future that is in one of raft's queues after the shutdown is never resolved.
func TestUpstreamFutureOutlivesShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(agree))
		require.NoError(t, r.Shutdown().Error())
		for range 100 { // raft chooses between its queue and its shutdown at random
			future, resolved := r.VerifyLeader(), make(chan error, 1)
			release := make(chan struct{}) // lets the test end
			if v := reflect.ValueOf(future); v.Kind() == reflect.Pointer && v.Elem().FieldByName("ShutdownCh").IsNil() {
				v.Elem().FieldByName("ShutdownCh").Set(reflect.ValueOf(release))
			}
			go func() { resolved <- future.Error() }()
			time.Sleep(time.Hour)
			hangs := len(resolved) == 0
			close(release)
			if hangs {
				return
			}
		}
		fixed(t, "future.go")
	})
}

// A leader with a hung disk keeps sending heartbeats, so no other node is elected.
func TestUpstreamLeaderWithAHangingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var latest atomic.Pointer[time.Time]
		s := inMemory()
		log := &hangingLog{LogStore: s.log, hangs: make(chan struct{})}
		s.log = log
		r := startPlain(t, s, newPeers(func(to raft.ServerID, request any) any {
			if isHeartbeat(request) {
				now := time.Now()
				latest.Store(&now)
			}
			return agree(to, request)
		}))
		defer close(log.hangs)
		r.leads()

		log.armed.Store(true)
		r.Apply([]byte("x"), 0)
		time.Sleep(10 * time.Minute)

		if r.State() != raft.Leader || time.Since(*latest.Load()) > time.Second {
			fixed(t, "stall.go")
		}
	})
}

// A follower was down, and replies to heartbeats again. It receives no entries for many seconds.
func TestUpstreamFollowerWaitsAfterItsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var away, back atomic.Bool
		tried, sent := make(chan struct{}), make(chan struct{}, 1)
		r := startPlain(t, inMemory(), newPeers(func(to raft.ServerID, request any) any {
			switch {
			case to != "b" || isHeartbeat(request):
			case back.Load():
				select {
				case sent <- struct{}{}:
				default:
				}
			case away.Load():
				select {
				case tried <- struct{}{}:
				default:
				}
				return nil
			}
			return agree(to, request)
		}))
		r.leads()
		away.Store(true)
		require.NoError(t, r.Apply([]byte("x"), 0).Error())
		time.Sleep(time.Minute)
		<-tried
		back.Store(true)
		returned := time.Now()
		<-sent
		if time.Since(returned) < 5*time.Second {
			fixed(t, "liveness.go")
		}
	})
}

// While a follower receives a slow snapshot, it does nothing else. It does not even vote.
func TestUpstreamSlowSnapshotBlocksAFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(silent))
		data, sender := io.Pipe()
		installed := make(chan struct{})
		go func() {
			defer close(installed)
			ask[raft.InstallSnapshotResponse](t, r.peers, &raft.InstallSnapshotRequest{
				RPCHeader:          from("b"),
				SnapshotVersion:    1,
				Term:               1,
				LastLogIndex:       9,
				LastLogTerm:        1,
				Size:               5,
				Configuration:      raft.EncodeConfiguration(r.GetConfiguration().Configuration()),
				ConfigurationIndex: 1,
			}, data)
		}()
		synctest.Wait()

		asked := time.Now()
		go func() {
			time.Sleep(time.Hour)
			_, _ = sender.Write([]byte("state"))
			_ = sender.Close()
		}()
		ask[raft.RequestVoteResponse](t, r.peers, &raft.RequestVoteRequest{RPCHeader: from("c"), Term: 2}, nil)
		if time.Since(asked) < time.Hour {
			fixed(t, "receive.go (passSnapshot)")
		}
		<-installed
	})
}

// faultyStores are stores that fail on demand.
type faultyStores struct {
	raft.LogStore
	raft.StableStore
	unreadable, unwritable atomic.Bool
}

var errSick = errors.New("input/output error")

func (s *faultyStores) GetLog(index uint64, out *raft.Log) error {
	if s.unreadable.Load() {
		return errSick
	}
	return s.LogStore.GetLog(index, out)
}

func (s *faultyStores) SetUint64(key []byte, value uint64) error {
	if s.unwritable.Load() {
		return errSick
	}
	return s.StableStore.SetUint64(key, value)
}

// Some requests from the network, and errors of the disk, make raft panic.
func TestUpstreamPanics(t *testing.T) {
	request := func(l ...*raft.Log) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 1, PrevLogEntry: 1, PrevLogTerm: 1, Entries: l, LeaderCommitIndex: 3}
	}
	for _, test := range []struct {
		name, panics, file string
		then               func(t *testing.T, r *plainRaft, d *faultyStores)
	}{
		{"configuration", "failed to decode configuration", "request.go", func(t *testing.T, r *plainRaft, _ *faultyStores) {
			r.peers.appendEntries(t, request(&raft.Log{Index: 2, Term: 1, Type: raft.LogConfiguration, Data: []byte("x")}))
		}},
		{"type", "unrecognized log type", "request.go", func(t *testing.T, r *plainRaft, _ *faultyStores) {
			r.peers.appendEntries(t, request(&raft.Log{Index: 2, Term: 1, Type: 99}))
		}},
		{"gap", "log not found", "request.go", func(t *testing.T, r *plainRaft, _ *faultyStores) {
			r.peers.appendEntries(t, request(&raft.Log{Index: 3, Term: 1}))
		}},
		{"term", "failed to save current term", "internal/storage/raftlog/stable.go", func(t *testing.T, r *plainRaft, d *faultyStores) {
			d.unwritable.Store(true)
			r.peers.appendEntries(t, &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 2})
		}},
		{"log", errSick.Error(), "internal/storage/raftlog/guard.go (guardedLog)", func(t *testing.T, r *plainRaft, d *faultyStores) {
			r.peers.appendEntries(t, &raft.AppendEntriesRequest{
				RPCHeader:    from("b"),
				Term:         1,
				PrevLogEntry: 1,
				PrevLogTerm:  1,
				Entries:      entries(1, 2, "x"),
			})
			d.unreadable.Store(true)
			r.peers.appendEntries(t, &raft.AppendEntriesRequest{
				RPCHeader:         from("b"),
				Term:              1,
				PrevLogEntry:      2,
				PrevLogTerm:       1,
				LeaderCommitIndex: 2,
			})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dies(t, test.file, test.panics, func(t *testing.T) {
				s := inMemory()
				sick := &faultyStores{LogStore: s.log, StableStore: s.stable}
				test.then(t, startPlain(t, stores{sick, sick}, newPeers(silent)), sick)
			})
		})
	}
}

// A crash between the two writes of BootstrapCluster leaves a node that can never be bootstrapped.
func TestUpstreamBootstrapAfterACrash(t *testing.T) {
	s := raft.NewInmemStore()
	require.NoError(t, s.SetUint64([]byte("CurrentTerm"), 1)) // the first write
	c := raft.DefaultConfig()
	c.LocalID = "a"
	err := raft.BootstrapCluster(c, s, s, raft.NewInmemSnapshotStore(), newPeers(silent),
		raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}})
	if !errors.Is(err, raft.ErrCantBootstrap) {
		fixed(t, "bootstrap.go (ForgetBootstrap)")
	}
}

// InmemStore claims to have entries after a removal from an empty log.
func TestUpstreamInmemStoreAfterARemoval(t *testing.T) {
	s := raft.NewInmemStore()
	require.NoError(t, s.DeleteRange(0, 5))
	if last, _ := s.LastIndex(); last == 0 {
		fixed(t, "internal/storage/raftlog/base.go (basedLog.DeleteRange)")
	}
}

// fullLog rejects all entries.
type fullLog struct{ raft.LogStore }

func (fullLog) StoreLogs([]*raft.Log) error { return errSick }

// LogCache converts errors to text, so a full disk cannot be distinguished from a damaged one.
func TestUpstreamLogCacheHidesErrors(t *testing.T) {
	cache, err := raft.NewLogCache(1, fullLog{})
	require.NoError(t, err)
	if errors.Is(cache.StoreLogs(entries(1, 1, "x")), errSick) {
		fixed(t, "internal/storage/raftlog/cache.go (cachedLog)")
	}
}

// dies runs a scenario in a synctest bubble in a child process, and expects a panic that contains
// text. Without the panic, the workaround in file can be removed. The child process is needed
// because a test cannot recover from a panic on raft's goroutines.
func dies(t *testing.T, file, text string, scenario func(t *testing.T)) {
	t.Helper()
	const inChild = "SKIFF_UPSTREAM_CHILD"
	if os.Getenv(inChild) != "" {
		synctest.Test(t, scenario)
		return
	}
	name := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run="+name, "-test.timeout=1m")
	child.Env = append(os.Environ(), inChild+"=1")
	out, err := child.CombinedOutput()
	if err == nil {
		fixed(t, file)
	} else if !bytes.Contains(out, []byte(text)) {
		t.Errorf("%v, without %q:\n%s", err, text, out)
	}
}
