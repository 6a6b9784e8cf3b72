package memnet

import (
	"slices"
	"time"
)

// Link describes the quality of one direction between two hosts. The zero value is a perfect link.
type Link struct {
	Delay     time.Duration // added to each packet
	Jitter    time.Duration // maximum additional delay, at random
	Drop      float64       // probability of a loss; retransmissions use exponential backoff
	Duplicate float64       // probability that a packet is duplicated, which only costs bandwidth
	Reorder   float64       // probability that a packet is delayed twice, blocking later packets
	Bandwidth int           // bytes per second, shared by all connections; 0: unlimited
}

// SetLink sets the quality of one direction, also for open connections. Packets in transit are not
// affected, but packets that wait for bandwidth or for a retransmission are.
func (n *Network) SetLink(from, to string, l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.path(from, to)
	p.link = &l
	p.relink()
}

// SetLinks is like SetLink, for all directions that SetLink has not set.
func (n *Network) SetLinks(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link = l
	for _, p := range n.paths {
		if p.link == nil {
			p.relink()
		}
	}
}

func (p *path) behaviour() Link {
	if p.link != nil {
		return *p.link
	}
	return p.network.link
}

func (p *path) perfect() bool { return !p.cut && p.behaviour() == Link{} }

// dead reports whether no packet can get through.
func (p *path) dead() bool { return p.cut || p.behaviour().Drop >= 1 }

// transmit reserves bandwidth for bytes that are ready to send at the time at. It returns the time
// at which the last byte has been sent.
func (p *path) transmit(bytes int, at time.Time) time.Time {
	bandwidth := p.behaviour().Bandwidth
	if bandwidth <= 0 {
		return at
	}
	if p.busy.Before(at) {
		p.busy = at
	}
	p.busy = p.busy.Add(time.Duration(float64(bytes) / float64(bandwidth) * float64(time.Second)))
	return p.busy
}

// relink applies a change of the link's quality to packets that were not sent yet.
func (p *path) relink() {
	now := time.Now()
	streams := p.network.streamsOver(p)

	type waiting struct {
		stream *stream
		packet *packet
	}
	var queue []waiting // packets that wait for bandwidth
	for _, s := range streams {
		for i := range s.inFlight {
			if s.inFlight[i].sent.After(now) {
				queue = append(queue, waiting{s, &s.inFlight[i]})
			}
		}
	}
	slices.SortStableFunc(queue, func(a, b waiting) int { return a.packet.sent.Compare(b.packet.sent) })

	p.busy = now
	for _, w := range queue {
		w.stream.schedule(w.packet, now)
	}
	for _, s := range streams {
		s.replan(now)
	}
}
