package memnet

import (
	"math/rand/v2"
	"time"
)

const (
	packetSize = 16 << 10

	// Retransmission works as on Linux, but with fewer attempts: a connection fails after about 100
	// s.
	resendTimeout = 200 * time.Millisecond // initial timeout, plus the round-trip time
	attempts      = 9

	// minReorderDelay is the minimum additional delay of a reordered packet.
	minReorderDelay = time.Millisecond
)

// packet is a part of a stream in transit.
type packet struct {
	size int       // bytes of the stream
	last bool      // marks the end of the stream, like FIN
	load int       // bytes charged to the bandwidth
	sent time.Time // end of the first transmission
	left time.Time // start of the transmission that succeeds
	due  time.Time // time of arrival, or of the failure
	lost bool
}

// plan decides when the packet arrives over link l, or that all its transmissions are lost.
// Transmissions scheduled before now count as lost.
func (p *packet) plan(l Link, now time.Time, random *rand.Rand) {
	p.left = p.sent
	timeout := resendTimeout + 2*(l.Delay+l.Jitter)
	for range attempts {
		if !p.left.Before(now) && random.Float64() >= l.Drop {
			p.due, p.lost = p.left.Add(l.travel(random)), false
			return
		}
		p.left = p.left.Add(timeout)
		timeout *= 2
	}
	p.due, p.lost = p.left, true
}

// travel returns the transit time of a packet.
func (l Link) travel(random *rand.Rand) time.Duration {
	took := l.delay(random)
	if random.Float64() < l.Reorder {
		took += max(l.delay(random), minReorderDelay)
	}
	return took
}

func (l Link) delay(random *rand.Rand) time.Duration {
	if l.Jitter <= 0 {
		return l.Delay
	}
	return l.Delay + time.Duration(random.Int64N(int64(l.Jitter)))
}
