// Package memnet is an in-memory network for tests. Any multiaddr can be a host. Link quality can
// be set per direction between two hosts, and hosts can crash or freeze.
//
// Connections behave like TCP over a network that loses, delays and reorders packets: data arrives
// once and in order, and lost packets are retransmitted until the connection fails. All random
// decisions derive from a seed.
//
// Connections use no goroutines, and all waits are durably blocking as testing/synctest defines it.
// A network created in a synctest bubble therefore runs on the bubble's clock.
package memnet

import (
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"time"
)

// Network connects hosts. It is safe for concurrent use.
type Network struct {
	seed uint64

	// mu guards all fields below, and the state of hosts, paths, listeners and connections. Callers
	// of internal methods hold it unless the method's comment says otherwise.
	mu        sync.Mutex
	hosts     map[string]*host
	addresses map[string]*host // the last host that listened there
	listeners map[string]*listener
	paths     map[direction]*path
	conns     map[*conn]struct{} // ends that their owner or its peer still uses
	link      Link               // default for paths whose link is nil
	changed   chan struct{}      // closed when pending dials must check again
	onWrite   func(from, to string, n int)
	exceeded  int
	buffers   int // see SetBuffers
}

// New returns a network without hosts, with a fixed seed.
func New() *Network { return NewSeeded(0) }

// NewSeeded returns a network without hosts. Two networks with the same seed behave identically if
// the same connections get the same writes at the same times.
func NewSeeded(seed uint64) *Network {
	return &Network{
		seed:      seed,
		hosts:     map[string]*host{},
		addresses: map[string]*host{},
		listeners: map[string]*listener{},
		paths:     map[direction]*path{},
		conns:     map[*conn]struct{}{},
		changed:   make(chan struct{}),
		buffers:   bufferSize,
	}
}

// wakeDials makes pending dials check their route again.
func (n *Network) wakeDials() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// direction is one direction of the link between two hosts.
type direction struct{ from, to string }

// path is the state that all connections in one direction between two hosts share.
type path struct {
	direction
	network *Network
	link    *Link // nil: use Network.link
	cut     bool
	dialErr error      // see Network.FailDials
	random  *rand.Rand // per path, so that traffic on other paths has no influence
	busy    time.Time  // when the bandwidth is free again

	limited bool
	limit   int // see Network.Limit
}

func (n *Network) path(from, to string) *path {
	d := direction{from, to}
	p := n.paths[d]
	if p == nil {
		h := fnv.New64a()
		_, _ = h.Write([]byte(from + "\x00" + to)) // Write never fails
		p = &path{direction: d, network: n, random: rand.New(rand.NewPCG(n.seed, h.Sum64()))}
		n.paths[d] = p
	}
	return p
}

// streamsOver returns the streams that use a path.
func (n *Network) streamsOver(p *path) (streams []*stream) {
	for c := range n.conns {
		if c.out.path == p {
			streams = append(streams, c.out)
		}
	}
	return streams
}
