package consensus

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// prober sends heartbeats to followers on demand, to confirm leadership. raft's VerifyLeader also
// sends heartbeats, but goes through raft's main goroutine, which under write load is mostly
// blocked on the disk.
//
// Each peer has at most one heartbeat in flight. Callers that arrive during a heartbeat share the
// next heartbeat. It is safe for concurrent use.
type prober struct {
	heartbeat func(to raft.Server, term uint64)
	// unreachable reports whether a peer's latest heartbeat failed. The prober leaves such peers to
	// raft, which backs off between attempts.
	unreachable func(raft.ServerID) bool
	ctx         context.Context // the Transport's context
	wg          *syncutil.Group // the Transport's goroutines

	mu    sync.Mutex
	peers map[raft.ServerID]*probe
}

// probe is the [prober]'s state for one peer. It is guarded by the prober's lock.
type probe struct {
	running bool   // a goroutine is sending heartbeats to the peer
	next    uint64 // the term of the next heartbeat; 0 if none was requested
}

// ask sends each reachable peer a heartbeat that starts after the call. It does not block.
func (p *prober) ask(peers []raft.Server, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range peers {
		if p.unreachable(peer.ID) {
			continue
		}
		state := p.stateOf(peer.ID)
		state.next = term
		if !state.running {
			state.running = true
			p.wg.Go(func() { p.run(peer, state) })
		}
	}
}

// stateOf returns the state of a peer, and creates it if needed. The caller holds the lock.
func (p *prober) stateOf(peer raft.ServerID) *probe {
	if p.peers == nil {
		p.peers = map[raft.ServerID]*probe{}
	}
	state := p.peers[peer]
	if state == nil {
		state = &probe{}
		p.peers[peer] = state
	}
	return state
}

// run sends heartbeats as long as they are requested.
func (p *prober) run(peer raft.Server, state *probe) {
	for term := p.takeTerm(state); term != 0; term = p.takeTerm(state) {
		p.heartbeat(peer, term)
	}
}

// takeTerm removes the pending heartbeat request, and returns its term. It returns 0 if there is no
// request or the transport has stopped; run must then exit.
func (p *prober) takeTerm(state *probe) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	term := state.next
	if p.ctx.Err() != nil {
		term = 0
	}
	state.next = 0
	state.running = term != 0
	return term
}

// probe sends one heartbeat, as raft does (replication.go, heartbeat). appendEntries records the
// result.
func (t *Transport) probe(to raft.Server, term uint64) {
	_ = t.appendEntries(to.ID, to.Address, &raft.AppendEntriesRequest{
		RPCHeader: t.header(), Term: term,
	}, new(raft.AppendEntriesResponse))
}

// Probe sends each reachable peer a heartbeat that starts after the call, so that a leader can
// confirm that a majority still follows it. It does not block. The replies are recorded in Acks.
func (t *Transport) Probe(peers []raft.Server, term uint64) { t.prober.ask(peers, term) }
