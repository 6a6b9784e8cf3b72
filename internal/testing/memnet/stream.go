package memnet

import (
	"bytes"
	"math/rand/v2"
	"syscall"
	"time"
)

// bufferSize is the default limit of unread bytes per stream, including those in transit. See
// SetBuffers.
const bufferSize = 256 << 10

// stream is one direction of a connection.
type stream struct {
	path           *path
	random         *rand.Rand
	source, target *conn

	data    bytes.Buffer // written but not read yet
	arrived int          // length of the prefix of data that can be read
	ended   bool         // the source's EOF has arrived
	flying  []packet     // the rest of data, in transit and in order
	event   *time.Timer  // fires when the first packet is due; nil before the first packet

	reader []byte // the buffer of a waiting Read, or nil
	handed int    // number of bytes copied to reader
}

func (s *stream) room() int {
	buffer := s.path.network.buffers
	if s.source.buffer > 0 {
		buffer = min(buffer, s.source.buffer)
	}
	return max(buffer-s.data.Len(), 0)
}

// send sends b, which must not be longer than freeSpace.
func (s *stream) send(b []byte) {
	b = b[s.hand(b):]
	s.data.Write(b)
	if s.atOnce() {
		s.deliver(packet{size: len(b)})
		return
	}
	now := time.Now()
	for len(b) > 0 {
		size := min(len(b), packetSize)
		s.launch(packet{size: size, load: size}, now)
		b = b[size:]
	}
	s.settle(now)
}

// handOff copies b directly into the buffer of a waiting Read if delivery is immediate, and returns
// the number of bytes copied. That saves a copy, which is most of the work on a perfect link.
func (s *stream) hand(b []byte) int {
	if s.reader == nil || s.handed > 0 || s.data.Len() > 0 || s.target.host.frozen || !s.atOnce() {
		return 0
	}
	s.handed = copy(s.reader, b)
	s.target.reading.Broadcast()
	return s.handed
}

// finish sends EOF.
func (s *stream) finish() {
	switch {
	case s.path.cut:
	case s.atOnce():
		s.deliver(packet{last: true})
	default:
		now := time.Now()
		s.launch(packet{last: true}, now)
		s.settle(now)
	}
}

// immediate reports whether data arrives as soon as it is sent.
func (s *stream) atOnce() bool { return len(s.flying) == 0 && s.path.perfect() }

func (s *stream) launch(p packet, now time.Time) {
	if s.random.Float64() < s.path.behaviour().Duplicate {
		p.load *= 2
	}
	s.leave(&p, now)
	s.flying = append(s.flying, p)
}

// schedule reserves bandwidth for a packet, and plans its arrival.
func (s *stream) leave(p *packet, now time.Time) {
	p.sent = s.path.transmit(p.load, now)
	p.plan(s.path.behaviour(), now, s.random)
}

// replan reschedules the packets that have not left yet, after the link quality has changed.
func (s *stream) replan(now time.Time) {
	for i := range s.flying {
		if p := &s.flying[i]; p.left.After(now) {
			p.plan(s.path.behaviour(), now.Add(1), s.random) // a packet that leaves now counts as sent
		}
	}
	s.settle(now)
}

// deliverDue delivers all packets that are due, in order, and sets the timer for the next packet.
func (s *stream) settle(now time.Time) {
	for len(s.flying) > 0 && !s.flying[0].due.After(now) {
		p := s.flying[0]
		if p.lost {
			s.source.fail(syscall.ETIMEDOUT)
			return
		}
		s.flying = s.flying[1:]
		s.deliver(p)
	}
	switch {
	case len(s.flying) == 0:
	case s.event == nil:
		s.event = time.AfterFunc(time.Until(s.flying[0].due), s.happen)
	default:
		s.event.Reset(time.Until(s.flying[0].due))
	}
}

// onTimer is the timer's callback. It is called without the lock.
func (s *stream) happen() {
	n := s.path.network
	n.mu.Lock()
	defer n.mu.Unlock()
	s.settle(time.Now())
}

func (s *stream) deliver(p packet) {
	if s.target.err != nil && !s.source.in.path.dead() {
		s.source.fail(syscall.ECONNRESET) // like a TCP RST for an unknown connection
		return
	}
	s.arrived += p.size
	s.target.reading.Broadcast()
	if p.last {
		s.ended = true
		s.target.writing.Broadcast()
	}
}

// read moves bytes that have arrived into b, and wakes blocked writers.
func (s *stream) read(b []byte) int {
	n, _ := s.data.Read(b[:min(len(b), s.arrived)]) // fails only if nothing has arrived
	s.arrived -= n
	s.source.writing.Broadcast()
	return n
}

// dropInFlight drops all packets in transit.
func (s *stream) lose() {
	s.flying = nil
	if s.event != nil {
		s.event.Stop()
	}
}
