package consensus

import (
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// raft's transport pools connections, with a send buffer of 256 KiB each, for every address that it
// has ever dialed. Its only remedy, CloseStreams, also closes those to and from current members. But
// a pipeline takes its connection from the pool, and never returns it. So opening and closing
// pipelines drains the pool of one address.

// maxPool is how many unused connections raft's transport keeps per address.
const maxPool = 3

// drainInterval is how often the connections to former members are freed.
const drainInterval = 10 * time.Second

// dialedConns tracks the connections that raft's transport holds. It is safe for concurrent use.
type dialedConns struct {
	closes atomic.Uint64 // number of connections that were closed, to any address

	mu       sync.Mutex
	open     map[*dialedConn]raft.ServerAddress
	draining raft.ServerAddress // is not dialed; "" if none
}

// dialedConn is an outbound connection of raft's transport.
type dialedConn struct {
	net.Conn
	owner *dialedConns
}

func (c *dialedConn) Close() error {
	c.owner.closes.Add(1)
	c.owner.mu.Lock()
	delete(c.owner.open, c)
	c.owner.mu.Unlock()
	return c.Conn.Close()
}

// dial calls connect and tracks the connection, unless the address is being drained.
func (d *dialedConns) dial(to raft.ServerAddress, connect func() (net.Conn, error)) (net.Conn, error) {
	d.mu.Lock()
	draining := d.draining == to
	d.mu.Unlock()
	if draining {
		return nil, errs.ErrNotMember
	}
	conn, err := connect()
	if err != nil {
		return nil, err
	}
	c := &dialedConn{Conn: conn, owner: d}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open[c] = to
	return c, nil
}

func (d *dialedConns) addresses() []raft.ServerAddress {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Compact(slices.Sorted(maps.Values(d.open)))
}

func (d *dialedConns) setDraining(address raft.ServerAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.draining = address
}

// retryIfStale sends a request, and repeats it if its connection was broken, as pooled connections are
// after the peer has restarted. raft would not repeat a vote request before the election timeout.
//
// raft hides the type of the error, but closes a broken connection. A concurrent close of an unrelated
// connection can cause a retry too, so send must be idempotent.
func (t *Transport) retryIfStale(send func() error) error {
	for attempt, sent := 0, time.Now(); ; attempt++ {
		closes := t.dialed.closes.Load()
		err := send()
		broken := err != nil && t.dialed.closes.Load() != closes
		if !broken || attempt == maxPool || errors.Is(err, errs.ErrUnreachable) || t.timedOut(sent, err) {
			return err
		}
	}
}

// drainFormerMembers frees the pooled connections to addresses that are not in the configuration. It
// repeats that, because raft keeps sending to a member for some time after its removal.
func (r *Raft) drainFormerMembers() {
	for range syncutil.Every(r.ctx, drainInterval) {
		for _, address := range r.Transport.dialed.addresses() {
			if _, isMember := Find(r.Servers(), string(address)); !isMember {
				r.Transport.drain(address)
			}
		}
	}
}

// drain closes the pooled connections to an address. It must not be called concurrently.
func (t *Transport) drain(address raft.ServerAddress) {
	t.dialed.setDraining(address)
	defer t.dialed.setDraining("")
	for {
		pipeline, err := t.NetworkTransport.AppendEntriesPipeline(raft.ServerID(address), address)
		if err != nil {
			return // the pool is empty
		}
		_ = pipeline.Close() // never fails
	}
}
