package consensus

import (
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// liveness records whether each peer replied to its latest heartbeat. It is safe for concurrent
// use.
//
// raft backs off for up to ten seconds between attempts to send entries to a peer, while heartbeats
// continue several times a second. A peer that returns after an outage would receive no entries for
// that long. So the transport holds back entries for an unreachable peer until a heartbeat
// succeeds, instead of failing them.
//
// On a leader, liveness also logs when a peer becomes unreachable and when it recovers.
type liveness struct {
	logger   *slog.Logger
	logAfter time.Duration // how long a peer must be unreachable before that is logged
	// startedAt is when this node started. Until startSpread later, a peer that has never replied
	// may only be starting too, and is not logged.
	startedAt time.Time

	mu    sync.Mutex
	peers map[raft.ServerID]*peerLiveness
}

// startSpread is how far apart the members of a healthy cluster may start.
const startSpread = 10 * time.Second

// peerLiveness is the heartbeat state of one peer. It is guarded by liveness.mu.
type peerLiveness struct {
	unreachable bool
	hasReplied  bool
	next        chan struct{} // closed when the next heartbeat completes

	term      uint64    // the term of the latest heartbeat
	downSince time.Time // start of the current outage, within that term; zero if reachable
	loggedAt  time.Time // when the outage was last logged; zero if never
}

// stateOf returns the state of a peer, and creates it if needed. The caller holds the lock.
func (p *liveness) stateOf(peer raft.ServerID) *peerLiveness {
	if p.peers == nil {
		p.peers = map[raft.ServerID]*peerLiveness{}
	}
	state := p.peers[peer]
	if state == nil {
		state = &peerLiveness{next: make(chan struct{})}
		p.peers[peer] = state
	}
	return state
}

// recordHeartbeat records the result of a heartbeat. err is nil if the peer replied.
func (p *liveness) recordHeartbeat(peer raft.ServerID, term uint64, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	state := p.stateOf(peer)
	state.unreachable = err != nil
	state.hasReplied = state.hasReplied || err == nil
	close(state.next)
	state.next = make(chan struct{})

	if term != state.term { // discard the outage of an earlier term
		state.term = term
		state.downSince = time.Time{}
		state.loggedAt = time.Time{}
	}
	p.logChange(peer, state, err)
}

// logChange logs the start of an outage, a reminder every remindAfter, and the recovery. The caller
// holds the lock.
func (p *liveness) logChange(peer raft.ServerID, state *peerLiveness, err error) {
	now := time.Now()
	logDue := state.loggedAt.IsZero() || now.Sub(state.loggedAt) >= remindAfter
	switch {
	case err == nil:
		if !state.loggedAt.IsZero() {
			p.logger.Info("peer answers again", "peer", peer, "away", now.Sub(state.downSince).Round(time.Millisecond))
		}
		state.downSince = time.Time{}
		state.loggedAt = time.Time{}
	case state.downSince.IsZero():
		state.downSince = now
	case !state.hasReplied && now.Sub(p.startedAt) < startSpread:
	case now.Sub(state.downSince) >= p.logAfter && logDue:
		state.loggedAt = now
		p.logger.Warn("peer does not answer",
			"peer", peer, "away", now.Sub(state.downSince).Round(time.Millisecond), "err", err)
	}
}

// unreachable reports whether a peer's latest heartbeat failed, and returns a channel that is
// closed when the next heartbeat completes.
func (p *liveness) unreachable(peer raft.ServerID) (bool, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.stateOf(peer)
	return state.unreachable, state.next
}

// recordLiveness records the result of a heartbeat. It ignores a failure if the peer has accepted a
// later request in the meantime.
func (t *Transport) recordLiveness(peer raft.ServerID, heartbeat Ack, err error) {
	outdatedFailure := err != nil && t.Acks.acceptedAfter(peer, heartbeat)
	if t.ctx.Err() == nil && !outdatedFailure {
		t.liveness.recordHeartbeat(peer, heartbeat.Term, err)
	}
}

// Unreachable reports whether the latest heartbeat to a peer got no reply.
func (t *Transport) Unreachable(peer raft.ServerID) bool {
	unreachable, _ := t.liveness.unreachable(peer)
	return unreachable
}

// DownFor returns how long a peer has not replied to the heartbeats of this member's latest term as
// the leader. It returns 0 if the peer is reachable.
func (t *Transport) DownFor(peer raft.ServerID) time.Duration {
	t.liveness.mu.Lock()
	defer t.liveness.mu.Unlock()
	if since := t.liveness.stateOf(peer).downSince; !since.IsZero() {
		return time.Since(since)
	}
	return 0
}

// isHeartbeat recognizes a heartbeat in the same way as raft's receiver.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.PrevLogEntry == 0 && r.PrevLogTerm == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// awaitPeer blocks while a peer is unreachable, as long as this member leads the term and the peer
// is a member. It runs on raft's replication goroutine for the peer. raft's heartbeat goroutine
// outlives that goroutine, so there is always a next heartbeat to wait for.
func (t *Transport) awaitPeer(peer raft.ServerID, term uint64) error {
	for {
		unreachable, next := t.liveness.unreachable(peer)
		if !unreachable || !t.member.MayWait(peer, term) {
			return nil
		}
		select {
		case <-next:
		case <-t.ctx.Done():
			return net.ErrClosed
		}
	}
}
