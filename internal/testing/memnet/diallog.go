package memnet

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/multiformats/go-multiaddr"
)

// Transport is the same interface as skiff.Transport.
type Transport interface {
	Listen(context.Context, multiaddr.Multiaddr) (net.Listener, error)
	Dial(context.Context, multiaddr.Multiaddr) (net.Conn, error)
}

// DialLog records the dials through a Transport. Its zero value is ready for use. It is safe for
// concurrent use.
type DialLog struct {
	mu         sync.Mutex
	starts     map[string][]time.Time // start times, by the dialled address
	pending    map[string]int
	maxPending map[string]int // maximum of pending, by address
}

// Around wraps t so that d records its dials.
func (d *DialLog) Around(t Transport) Transport { return loggingTransport{t, d} }

// Dials returns the start times of all dials of an address.
func (d *DialLog) Dials(to string) []time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.starts[to])
}

// AtOnce returns the maximum number of concurrent dials of an address.
func (d *DialLog) AtOnce(to string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.maxPending[to]
}

func (d *DialLog) add(to string, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.starts == nil {
		d.starts, d.pending, d.maxPending = map[string][]time.Time{}, map[string]int{}, map[string]int{}
	}
	if n > 0 {
		d.starts[to] = append(d.starts[to], time.Now())
	}
	d.pending[to] += n
	d.maxPending[to] = max(d.maxPending[to], d.pending[to])
}

type loggingTransport struct {
	Transport
	log *DialLog
}

func (t loggingTransport) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	t.log.add(to.String(), 1)
	defer t.log.add(to.String(), -1)
	return t.Transport.Dial(ctx, to)
}
