package client

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// A node can be slow without failing. If most of a client's latest reads were slow, it times the
// same empty read at its node and at one other, and moves there if that is much faster. It picks the
// other node and the moment at random, so that many clients spread over the nodes. Open views stay
// where they are, and watches follow as after a failover.

const (
	// compareSpread is the longest random delay before a comparison. It leaves time for several
	// comparisons within ten seconds.
	compareSpread = 2 * time.Second
	// A comparison lasts 0.64 s, so it spans three of TCP's retransmission timeouts.
	compareReads    = 32
	compareInterval = 20 * time.Millisecond
	// stayAfterMove limits the moves of clients whose own load makes each node slow.
	stayAfterMove = time.Minute
)

// readPace is the state of a client's search for a faster node.
type readPace struct {
	took  [16]atomic.Int64 // ring of the durations of the latest reads
	count atomic.Uint64

	checking  atomic.Bool // a goroutine runs checkPace, and owns the next three fields
	node      string      // the current node at the last check
	search    latency.Search
	stayUntil time.Time

	move       atomic.Pointer[move] // the latest, or nil
	readsStale atomic.Bool          // the client has made a stale read
}

// typical returns the median of the latest reads.
func (p *readPace) typical() time.Duration {
	var took [len(p.took)]time.Duration
	for i := range took {
		took[i] = time.Duration(p.took[i].Load())
	}
	slices.Sort(took[:])
	return took[len(took)/2]
}

// noteRead records how long a read has taken. It does not block.
func (c *Client) noteRead(consistency byte, took time.Duration) {
	p := &c.pace
	if consistency == protocol.StaleReads && !p.readsStale.Load() {
		p.readsStale.Store(true)
	}
	p.took[p.count.Add(1)%uint64(len(p.took))].Store(int64(took))
	if took >= latency.Margin && !c.pinned && !p.checking.Load() && !p.checking.Swap(true) {
		c.Go(func(ctx context.Context) { c.checkPace(ctx, consistency) })
	}
}

// checkPace makes one attempt to find a node that is faster for reads of this consistency, if an
// attempt is due.
func (c *Client) checkPace(ctx context.Context, consistency byte) {
	p := &c.pace
	defer p.checking.Store(false)
	if node := c.Node(); node != p.node { // after a failover
		p.node, p.search, p.stayUntil = node, latency.Search{}, time.Time{}
	}

	if time.Now().Before(p.stayUntil) || !p.search.Due(p.typical()) {
		syncutil.Sleep(ctx, compareSpread/8) // so that not each slow read starts a goroutine
		return
	}
	if !syncutil.Sleep(ctx, rand.N(compareSpread)) {
		return
	}

	current, other := c.pickRival()
	if other != "" && c.isMuchFaster(ctx, consistency, other, current) && c.moveTo(ctx, other, current) {
		p.node, p.search, p.stayUntil = other, latency.Search{}, time.Now().Add(stayAfterMove)
	}
}

// pickRival returns the current node, and a random other node without known corruption, or "".
func (c *Client) pickRival() (current, other string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(c.nodes[1:]), func(node string) bool {
		return time.Since(c.corruptSince[node]) < corruptionExpiry || c.inOtherCluster[node]
	})
	if len(others) == 0 {
		return c.nodes[0], ""
	}
	return c.nodes[0], others[rand.N(len(others))]
}

// isMuchFaster reports whether even the slowest read at the other node is much faster than a typical
// read at the current node. So jitter or loss that all nodes share favors none.
func (c *Client) isMuchFaster(ctx context.Context, consistency byte, other, current string) bool {
	typical := c.pace.typical()
	if typical < latency.Margin || !latency.MuchFaster(c.timeRead(ctx, consistency, other), typical) {
		return false
	}

	sample := func(node string) latency.Samples {
		return latency.Sample(ctx, compareReads, compareInterval, func() time.Duration {
			return c.timeRead(ctx, consistency, node)
		})
	}
	var there latency.Samples
	var sampling sync.WaitGroup
	sampling.Go(func() { there = sample(other) })
	here := sample(current) // the callers' own reads may be slow because they are large
	sampling.Wait()
	return latency.MuchFaster(there.Quantile(1), min(here.Quantile(0.5), typical))
}

// timeRead returns how long a read of nothing takes at a node, without the time to connect. It
// returns latency.Never if the read fails.
func (c *Client) timeRead(ctx context.Context, consistency byte, node string) time.Duration {
	ctx, cancel := sched.WithTimeout(ctx, c.timeout)
	defer cancel()
	conn, err := c.connTo(ctx, node, c.timeout)
	if err != nil {
		return latency.Never
	}

	begun := time.Now()
	// Every version serves this request, and every role may make it.
	noVersion := binary.BigEndian.AppendUint64([]byte{consistency}, math.MaxUint64)
	_, err = conn.Call(ctx, protocol.MethodTimeOf, protocol.WithDeadline(ctx, noVersion))
	if !errors.Is(protocol.DecodeError(err), leveldb.ErrNotFound) {
		return latency.Never
	}
	return time.Since(begun)
}

// A move replaces the current node with a faster one. Stale reads must not go back in time because
// of that. So from its start, a client that makes such reads holds back all results of the old node.
// It then makes a linearizable read at the new node, which thereby has all that the client has
// returned. If that succeeds, the requests that were held back are repeated at the new node.
// Otherwise the client stays.
type move struct {
	from    string
	decided chan struct{}
	made    bool // valid once decided is closed
}

// moveTo makes the node to the current node, if it catches up within the time of a typical read, and
// from is still the current node.
func (c *Client) moveTo(ctx context.Context, to, from string) (made bool) {
	m := &move{from: from, decided: make(chan struct{})}
	defer close(m.decided)
	c.pace.move.Store(m)

	ctx, cancel := context.WithTimeout(ctx, c.pace.typical())
	defer cancel()
	if m.made = c.timeRead(ctx, protocol.LinearizableReads, to) < latency.Never && c.Node() == from; m.made {
		c.setCurrentNode(to)
	}
	return m.made
}

// movedFrom reports whether a result of node must be discarded, because the client has moved away
// from it. It waits for a move in progress, and also returns true if ctx is done before that.
func (c *Client) movedFrom(ctx context.Context, node string) bool {
	m := c.pace.move.Load()
	if m == nil || m.from != node || !c.pace.readsStale.Load() {
		return false
	}

	select {
	case <-m.decided:
	default:
		select {
		case <-m.decided:
		case <-ctx.Done():
			return true
		}
	}
	return m.made && c.Node() != node
}
