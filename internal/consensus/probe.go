package consensus

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// prober sends heartbeats to followers on demand, to confirm leadership. raft's VerifyLeader also
// sends heartbeats, but goes through raft's main goroutine, which under write load is mostly
// blocked on the disk.
//
// Each follower has one [probeStream]. A requested heartbeat is never dropped while this member may
// lead: it gets a reply, or its failure is recorded in liveness. The prober leaves unreachable peers
// to raft, which backs off between attempts. It is safe for concurrent use.
type prober struct {
	t *Transport

	mu sync.Mutex
	// wanted has a channel for each goroutine in run. A signal requests a heartbeat, and all callers
	// share it until the goroutine takes it.
	wanted map[probeTarget]chan struct{}
}

// probeTarget is a follower in one term of this leader.
type probeTarget struct {
	id      raft.ServerID
	address raft.ServerAddress
	term    uint64
}

// Probe sends each reachable peer a heartbeat that starts after the call, so that a leader can
// confirm that a majority still follows it. It does not block. The replies are recorded in Acks.
func (t *Transport) Probe(peers []raft.Server, term uint64) {
	for _, peer := range peers {
		if !t.Unreachable(peer.ID) {
			t.prober.ask(probeTarget{peer.ID, peer.Address, term})
		}
	}
}

func (p *prober) ask(to probeTarget) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wanted := p.wanted[to]
	if wanted == nil {
		wanted = make(chan struct{}, 1)
		p.wanted[to] = wanted
		p.t.wg.Go(func() { p.run(to, wanted) })
	}
	syncutil.Signal(wanted)
}

// run opens one stream after the other, as long as a heartbeat is requested.
func (p *prober) run(to probeTarget, wanted chan struct{}) {
	for p.takeRequest(to) {
		attempt := p.t.Acks.begin(to.term)
		s := probeStream{t: p.t, to: to, wanted: wanted}
		switch err := s.run(); {
		case err == nil:
		case s.replied:
			// The follower may have restarted. One heartbeat on a new connection replaces all that
			// were lost.
			syncutil.Signal(wanted)
		default:
			p.t.recordLiveness(to.id, attempt, err)
		}
	}
}

// takeRequest removes the pending request for a heartbeat. If it returns false, run must exit.
func (p *prober) takeRequest(to probeTarget) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.wanted[to]:
		if p.t.ctx.Err() == nil {
			return true
		}
	default:
	}
	delete(p.wanted, to)
	return false
}
