package consensus

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// BusyRounds is the number of read index rounds per sweepInterval at which a leader starts to use
// probe connections: dedicated connections for the heartbeats that confirm its leadership. The
// fault suite lowers it before it starts any node, so that its few clients exercise both paths.
var BusyRounds = 100

const (
	// sweepInterval is how often the pool measures the read load and closes unneeded connections.
	sweepInterval = time.Second
	// Every trialInterval-th round uses the least recently used connections instead of the fastest,
	// to keep their latency estimates current.
	trialInterval = 256
	// maxBackoffSteps bounds the exponent of the backoff after late replies.
	maxBackoffSteps = 5
)

// ProbeDialer is an optional interface of a [Network]. It opens connections for short Raft
// messages. Unlike those of Dial, they must honor deadlines as net.Conn specifies, and allow
// another Read after a timeout.
type ProbeDialer interface {
	DialProbe(ctx context.Context, to string) (net.Conn, error)
}

// probePool is the fast path of the read index, for a leader under heavy read load. It keeps one
// probe connection per voter. The goroutine that must confirm leadership writes a heartbeat to just
// enough followers for a majority, and reads their replies itself. The messages use the format of
// raft's transport, so followers of any version reply. After a late reply or an error, the read
// falls back to the [prober], which asks all voters.
//
// It is safe for concurrent use.
type probePool struct {
	t *Transport

	mu            sync.Mutex
	slots         map[raft.ServerID]*probeSlot
	rounds        int         // total number of rounds
	roundsAtSweep int         // the value of rounds at the last sweep
	busy          bool        // the last sweep interval had at least BusyRounds rounds
	sweepTimer    *time.Timer // nil while there are no rounds
}

// probeSlot holds the [probePool]'s heartbeat connection to one follower. A round is one attempt to
// confirm leadership. While taken is set, the fields after it belong to the goroutine that set it.
// Otherwise the pool's lock guards them.
type probeSlot struct {
	peer           raft.Server
	lastVoterRound int // the latest round under heavy load in which the peer was a voter
	taken          bool

	conn          *probeConn    // nil if it is closed
	latency       time.Duration // moving average of the round trip
	lastUsedRound int           // the latest round in which it was chosen
	lateReplies   int           // consecutive late replies
	notBefore     time.Time     // backoff: do not use or dial until then
}

// ask sends a heartbeat to just enough other voters for a majority, and waits up to twice probeWait
// for the replies, which it records in Acks. If too few connections are ready, it sends nothing and
// returns false.
func (p *probePool) ask(servers []raft.Server, term uint64) bool {
	var buffer [4]*probeSlot // scratch space; a slot holds the connection to one follower
	chosen := p.take(buffer[:0], servers)
	if len(chosen) == 0 || p.t.member.MayLead(term) != nil {
		for _, s := range chosen {
			p.release(s, nil)
		}
		return false
	}

	// Send all heartbeats before waiting for any reply. Drop the slots whose send has failed.
	chosen = slices.DeleteFunc(chosen, func(s *probeSlot) bool {
		err := s.conn.send(p.t.header(), p.t.Acks.begin(term))
		if err != nil {
			p.release(s, err)
		}
		return err != nil
	})

	for _, s := range chosen {
		err := p.receive(s)
		if errors.Is(err, os.ErrDeadlineExceeded) && p.t.wg.Go(func() { p.receiveLate(s) }) {
			continue // receiveLate releases the slot
		}
		s.lateReplies = 0
		p.release(s, err)
	}
	return true
}

// receive reads the reply to the slot's heartbeat, and records it under the sequence number that
// the heartbeat got when it was sent. A late reply therefore cannot confirm leadership for a later
// read.
func (p *probePool) receive(s *probeSlot) error {
	ack, err := s.conn.receive()
	if err != nil {
		return err
	}

	took := time.Since(ack.Sent)
	average := cmp.Or(s.latency, took) // the first sample starts the moving average
	s.latency = (3*average + took) / 4
	p.t.Acks.record(s.peer.ID, ack)
	return nil
}

// receiveLate waits in the background for a heartbeat reply that came too late for its read. The
// follower's slot then backs off exponentially, so a distant follower eventually delays at most one
// leadership confirmation per sweepInterval.
func (p *probePool) receiveLate(s *probeSlot) {
	err := s.conn.extendDeadline(p.t.config.Timeout)
	if err == nil {
		err = p.receive(s)
	}

	backoff := probeWait << (2 * s.lateReplies) // quadruples with each late reply
	s.notBefore = time.Now().Add(min(backoff, sweepInterval))
	s.lateReplies = min(s.lateReplies+1, maxBackoffSteps)
	p.release(s, err)
}

// take starts a round, that is, one attempt to confirm leadership. It returns the slots
// (connections) of the fastest followers, as many as a majority needs. It returns nil if the read
// load is below BusyRounds, or too few slots are ready. buffer is scratch space. The caller must
// release the slots.
func (p *probePool) take(buffer []*probeSlot, servers []raft.Server) []*probeSlot {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.rounds++
	if p.sweepTimer == nil {
		p.sweepTimer = time.AfterFunc(sweepInterval, p.sweep)
	}
	if !p.busy && p.rounds-p.roundsAtSweep < BusyRounds {
		return nil
	}

	ready, needed := p.usableSlots(buffer, servers)
	if len(ready) < needed {
		return nil
	}

	remeasure := p.rounds%trialInterval == 0 // use the least recently used slots, to update their latency
	slices.SortFunc(ready, func(a, b *probeSlot) int {
		if remeasure {
			return cmp.Compare(a.lastUsedRound, b.lastUsedRound)
		}
		return cmp.Compare(a.latency, b.latency)
	})

	for _, s := range ready[:needed] {
		s.taken = true
		s.lastUsedRound = p.rounds
	}
	return ready[:needed]
}

// usableSlots appends to buffer the slots of the other voters whose connections are open and free.
// It also returns how many replies a majority needs. It opens missing connections in the
// background. The caller holds the lock.
func (p *probePool) usableSlots(buffer []*probeSlot, servers []raft.Server) (ready []*probeSlot, needed int) {
	now := time.Now()
	voters := 0
	ownVote := 0
	for _, server := range servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(server.ID) == p.t.config.Self {
			ownVote = 1
			continue
		}
		switch s := p.slot(server); {
		case s.taken || now.Before(s.notBefore): // in use, or backing off
		case s.conn == nil:
			// connect releases the slot. Go returns false if the transport is closing.
			s.taken = p.t.wg.Go(func() { p.connect(s) })
		default:
			buffer = append(buffer, s)
		}
	}
	return buffer, voters/2 + 1 - ownVote
}

// slot returns the slot of a voter, and creates it if needed. It marks the slot as needed in this
// round, so that sweep keeps it. The caller holds the lock.
func (p *probePool) slot(peer raft.Server) *probeSlot {
	if p.slots == nil {
		p.slots = map[raft.ServerID]*probeSlot{}
	}
	s := p.slots[peer.ID]
	if s == nil {
		s = &probeSlot{peer: peer}
		p.slots[peer.ID] = s
	}
	s.lastVoterRound = p.rounds
	return s
}

// connect dials the follower of a slot that the caller has marked as taken, and then releases the
// slot. After a failure, release delays the next attempt.
func (p *probePool) connect(s *probeSlot) {
	dialer, ok := p.t.network.(ProbeDialer)
	if !ok || p.t.Unreachable(s.peer.ID) {
		p.release(s, errors.ErrUnsupported)
		return
	}

	conn, err := dialer.DialProbe(p.t.ctx, string(s.peer.Address))
	if err == nil {
		s.conn = &probeConn{Conn: conn}
	}
	p.release(s, err)
}

// release returns a slot to the pool. After an error it closes the connection, because a late reply
// would be mistaken for the reply to the next heartbeat.
func (p *probePool) release(s *probeSlot, err error) {
	if err != nil {
		p.disconnect(s)
		s.notBefore = time.Now().Add(sweepInterval)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	s.taken = false
}

// sweep runs every sweepInterval while the pool is in use. It decides from the number of rounds
// (leadership confirmations for reads) whether the leader is busy. It closes the connections that
// no round has considered since the last sweep, because the load has dropped or the peer is no
// longer a voter.
func (p *probePool) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for id, s := range p.slots {
		if !s.taken && s.lastVoterRound <= p.roundsAtSweep {
			p.disconnect(s)
			delete(p.slots, id)
		}
	}

	p.busy = p.rounds-p.roundsAtSweep >= BusyRounds
	p.roundsAtSweep = p.rounds
	if len(p.slots) > 0 && p.t.ctx.Err() == nil {
		p.sweepTimer.Reset(sweepInterval)
	} else {
		p.sweepTimer = nil
		p.busy = false
	}
}

// disconnect closes a slot's connection in the background, because closing a TLS connection can
// block. If the transport has already stopped, its network closes all connections instead.
func (p *probePool) disconnect(s *probeSlot) {
	if c := s.conn; c != nil {
		p.t.wg.Go(func() { _ = c.Close() }) // nothing depends on unsent data
		s.conn = nil
	}
}
