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

	data     bytes.Buffer // written but not read yet
	arrived  int          // length of the prefix of data that can be read
	ended    bool         // the source's EOF has arrived
	inFlight []packet     // the rest of data, in transit and in order
	timer    *time.Timer  // fires when the first packet is due; nil before the first packet

	reader []byte // the buffer of a waiting Read, or nil
	handed int    // number of bytes copied to reader
}

func (s *stream) freeSpace() int {
	buffer := s.path.network.buffers
	if s.source.buffer > 0 {
		buffer = min(buffer, s.source.buffer)
	}
	return max(buffer-s.data.Len(), 0)
}

// send sends b, which must not be longer than freeSpace.
func (s *stream) send(b []byte) {
	b = b[s.handOff(b):]
	s.data.Write(b)
	if s.immediate() {
		s.deliver(packet{size: len(b)})
		return
	}
	now := time.Now()
	for len(b) > 0 {
		size := min(len(b), packetSize)
		s.launch(packet{size: size, load: size}, now)
		b = b[size:]
	}
	s.deliverDue(now)
}

// handOff copies b directly into the buffer of a waiting Read if delivery is immediate, and returns
// the number of bytes copied. That saves a copy, which is most of the work on a perfect link.
func (s *stream) handOff(b []byte) int {
	if s.reader == nil || s.handed > 0 || s.data.Len() > 0 || s.target.host.frozen || !s.immediate() {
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
	case s.immediate():
		s.deliver(packet{last: true})
	default:
		now := time.Now()
		s.launch(packet{last: true}, now)
		s.deliverDue(now)
	}
}

// immediate reports whether data arrives as soon as it is sent.
func (s *stream) immediate() bool { return len(s.inFlight) == 0 && s.path.perfect() }

func (s *stream) launch(p packet, now time.Time) {
	if s.random.Float64() < s.path.behaviour().Duplicate {
		p.load *= 2
	}
	s.schedule(&p, now)
	s.inFlight = append(s.inFlight, p)
}

// schedule reserves bandwidth for a packet, and plans its arrival.
func (s *stream) schedule(p *packet, now time.Time) {
	p.sent = s.path.transmit(p.load, now)
	p.plan(s.path.behaviour(), now, s.random)
}

// replan reschedules the packets that have not left yet, after the link quality has changed.
func (s *stream) replan(now time.Time) {
	for i := range s.inFlight {
		if p := &s.inFlight[i]; p.left.After(now) {
			p.plan(s.path.behaviour(), now.Add(1), s.random) // a packet that leaves now counts as sent
		}
	}
	s.deliverDue(now)
}

// deliverDue delivers all packets that are due, in order, and sets the timer for the next packet.
func (s *stream) deliverDue(now time.Time) {
	for len(s.inFlight) > 0 && !s.inFlight[0].due.After(now) {
		p := s.inFlight[0]
		if p.lost {
			s.source.fail(syscall.ETIMEDOUT)
			return
		}
		s.inFlight = s.inFlight[1:]
		s.deliver(p)
	}
	switch {
	case len(s.inFlight) == 0:
	case s.timer == nil:
		s.timer = time.AfterFunc(time.Until(s.inFlight[0].due), s.onTimer)
	default:
		s.timer.Reset(time.Until(s.inFlight[0].due))
	}
}

// onTimer is the timer's callback. It is called without the lock.
func (s *stream) onTimer() {
	n := s.path.network
	n.mu.Lock()
	defer n.mu.Unlock()
	s.deliverDue(time.Now())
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
func (s *stream) dropInFlight() {
	s.inFlight = nil
	if s.timer != nil {
		s.timer.Stop()
	}
}
