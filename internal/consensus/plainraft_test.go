package consensus_test

import (
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// plainRaft is a node of plain hashicorp/raft, without this package's workarounds. It is the voter
// "a". The test simulates the other voters, "b" and "c".
type plainRaft struct {
	*raft.Raft
	peers *peers
	log   raft.LogStore
	fsm   *appliedData
}

// stores holds the log store and the stable store of a plainRaft.
type stores struct {
	log    raft.LogStore
	stable raft.StableStore
}

func inMemory() stores { s := raft.NewInmemStore(); return stores{s, s} }

// startPlain starts a node in the synctest bubble of the test, and shuts it down at the end.
func startPlain(t *testing.T, s stores, p *peers) *plainRaft {
	t.Helper()
	c := raft.DefaultConfig()
	c.LocalID = "a"
	c.Logger = hclog.NewNullLogger()
	snapshots := raft.NewInmemSnapshotStore()
	require.NoError(t, raft.BootstrapCluster(c, s.log, s.stable, snapshots, p, raft.Configuration{Servers: []raft.Server{
		{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"},
	}}))
	fsm := new(appliedData)
	r, err := raft.NewRaft(c, fsm, s.log, s.stable, snapshots, p)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, r.Shutdown().Error()) })
	return &plainRaft{r, p, s.log, fsm}
}

// leads waits until the node is the leader.
func (r *plainRaft) leads() {
	for r.State() != raft.Leader {
		time.Sleep(time.Millisecond)
	}
	synctest.Wait()
}

// peers is the transport of a plainRaft, and simulates all other members.
type peers struct {
	// answer returns the reply to one of the node's requests, or nil for no reply. It may block.
	answer func(to raft.ServerID, request any) any
	// pipeline opens a pipeline; if nil, pipelines are not supported.
	pipeline func(to raft.ServerID) (raft.AppendPipeline, error)
	// decoding is called before raft stores the sender of a request as its leader; may be nil.
	decoding func()

	rpcs      chan raft.RPC
	heartbeat func(raft.RPC) // raft's fast path
}

func newPeers(answer func(to raft.ServerID, request any) any) *peers {
	return &peers{answer: answer, rpcs: make(chan raft.RPC)}
}

// agree returns the reply of a member that accepts everything.
func agree(_ raft.ServerID, request any) any {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		return &raft.AppendEntriesResponse{Term: r.Term, Success: true, LastLog: r.PrevLogEntry + uint64(len(r.Entries))}
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{Term: r.Term, Granted: true}
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{Term: r.Term, Granted: true}
	}
	return nil
}

// silent simulates members that never reply.
func silent(raft.ServerID, any) any { return nil }

// isHeartbeat reports whether a request would bypass raft's main goroutine in the network
// transport.
func isHeartbeat(request any) bool {
	r, ok := request.(*raft.AppendEntriesRequest)
	return ok && r.PrevLogEntry == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// from returns the header of a member's requests.
func from(member string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(member), Addr: []byte(member)}
}

// ask sends the node a request and returns the response.
func ask[Response any](t *testing.T, p *peers, request any, data io.Reader) *Response {
	t.Helper()
	answers := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: request, Reader: data, RespChan: answers}
	if isHeartbeat(request) {
		p.heartbeat(rpc)
	} else {
		p.rpcs <- rpc
	}
	a := <-answers
	require.NoError(t, a.Error)
	return a.Response.(*Response)
}

func (p *peers) appendEntries(t *testing.T, request *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	t.Helper()
	return ask[raft.AppendEntriesResponse](t, p, request, nil)
}

// entries returns command entries of a term, starting at index.
func entries(term, index uint64, data ...string) (logs []*raft.Log) {
	for i, d := range data {
		logs = append(logs, &raft.Log{Index: index + uint64(i), Term: term, Type: raft.LogCommand, Data: []byte(d)})
	}
	return logs
}

var errSilent = errors.New("no answer")

// send sets response to the simulated reply to a request.
func send[Response any](p *peers, to raft.ServerID, request any, response *Response) error {
	answer, ok := p.answer(to, request).(*Response)
	if !ok {
		return errSilent
	}
	*response = *answer
	return nil
}

// The rest implements raft.Transport and raft.WithPreVote.

func (p *peers) Consumer() <-chan raft.RPC                               { return p.rpcs }
func (p *peers) LocalAddr() raft.ServerAddress                           { return "a" }
func (p *peers) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }
func (p *peers) DecodePeer(b []byte) raft.ServerAddress {
	if p.decoding != nil {
		p.decoding()
	}
	return raft.ServerAddress(b)
}
func (p *peers) SetHeartbeatHandler(handle func(raft.RPC)) { p.heartbeat = handle }

func (p *peers) AppendEntriesPipeline(to raft.ServerID, _ raft.ServerAddress) (raft.AppendPipeline, error) {
	if p.pipeline == nil {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return p.pipeline(to)
}

func (p *peers) AppendEntries(
	to raft.ServerID, _ raft.ServerAddress, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	return send(p, to, r, resp)
}

func (p *peers) RequestVote(to raft.ServerID, _ raft.ServerAddress, r *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return send(p, to, r, resp)
}

func (p *peers) RequestPreVote(
	to raft.ServerID, _ raft.ServerAddress, r *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return send(p, to, r, resp)
}

func (p *peers) InstallSnapshot(
	to raft.ServerID, _ raft.ServerAddress, r *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, _ io.Reader,
) error {
	return send(p, to, r, resp)
}

func (p *peers) TimeoutNow(to raft.ServerID, _ raft.ServerAddress, r *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return send(p, to, r, resp)
}

// appliedData is a state machine that records the data of applied entries.
type appliedData struct {
	mu   sync.Mutex
	data []string
}

func (a *appliedData) Apply(l *raft.Log) any {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.data = append(a.data, string(l.Data))
	return nil
}

func (a *appliedData) all() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.data)
}

func (a *appliedData) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (a *appliedData) Restore(r io.ReadCloser) error       { return r.Close() }

// hookedLog calls afterGet when an entry has been read, if it is set.
type hookedLog struct {
	raft.LogStore
	afterGet atomic.Pointer[func(index uint64)]
}

func (h *hookedLog) GetLog(index uint64, out *raft.Log) error {
	err := h.LogStore.GetLog(index, out)
	if after := h.afterGet.Load(); after != nil {
		(*after)(index)
	}
	return err
}
