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

// probe is the state of one peer. It is guarded by the prober's lock.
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
		s := p.at(peer.ID)
		s.next = term
		if !s.running {
			s.running = true
			p.wg.Go(func() { p.run(peer, s) })
		}
	}
}

// at returns the probe of a peer; the caller holds the lock.
func (p *prober) at(peer raft.ServerID) *probe {
	if p.peers == nil {
		p.peers = map[raft.ServerID]*probe{}
	}
	s := p.peers[peer]
	if s == nil {
		s = &probe{}
		p.peers[peer] = s
	}
	return s
}

// run sends heartbeats as long as they are requested.
func (p *prober) run(peer raft.Server, s *probe) {
	for term := p.next(s); term != 0; term = p.next(s) {
		p.heartbeat(peer, term)
	}
}

// next returns the term of the next heartbeat. If it returns 0, run must exit.
func (p *prober) next(s *probe) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	term := s.next
	if p.ctx.Err() != nil {
		term = 0
	}
	s.next, s.running = 0, term != 0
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
