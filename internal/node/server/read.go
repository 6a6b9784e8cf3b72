package server

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// get returns the latest value of a key. It acquires memory only after the state is recent enough,
// so that requests hold no reply memory while there is no leader.
func (c *conn) get(ctx context.Context, payload []byte) (reply []byte, err error) {
	get, err := protocol.DecodeGet(payload)
	if err != nil {
		return nil, err
	}

	begun := time.Now()
	if err = c.db.Await(ctx, get.Consistency); err == nil {
		reply, err = c.quota.read(ctx, func() ([]byte, error) { return c.readValue(get) })
	}
	c.db.CountRead(ctx, begun, get.Consistency, err)
	return reply, err
}

// readValue reads a key from the local state without waiting, and returns the encoded reply.
func (c *conn) readValue(get protocol.Get) ([]byte, error) {
	value, version, expiry, err := c.db.GetApplied(get.Key)
	if err != nil {
		return nil, err
	}
	return get.Reply(value, version, expiry), nil
}

// getTogether is the connection's batch handler for gets. All gets with the same consistency share
// one wait for a recent state. If that wait takes too long, or a reply does not fit into the
// budget, the request stays unanswered. conn.get then serves it separately, with the request's own
// deadline.
func (c *conn) getTogether(ctx context.Context, requests [][]byte, answer func(int, []byte, error)) {
	c.beginRequest()
	defer c.endRequest()

	defer func() {
		if p := recover(); p != nil {
			_ = c.reportPanic(protocol.MethodGet, p)
		}
	}()

	// Group the gets by consistency level. Stale reads go first, because they do not wait.
	var gets [protocol.MaxConsistency + 1][]batchedGet
	for i, request := range requests {
		if get, err := protocol.CutGet(request); err == nil {
			gets[get.Consistency] = append(gets[get.Consistency], batchedGet{Get: get, index: i})
		}
	}

	c.getWithConsistency(ctx, protocol.StaleReads, gets[protocol.StaleReads], answer)
	if len(requests) == 1 {
		return // conn.get serves a single request, with its full deadline
	}

	// Use only a quarter of the shortest timeout, so that conn.get has time for unanswered
	// requests.
	ctx, cancel := context.WithTimeout(ctx, protocol.ShortestLimit(requests, c.node.WaitTimeout)/4)
	defer cancel()
	for consistency := range byte(protocol.StaleReads) { // linearizable reads and lease reads
		c.getWithConsistency(ctx, consistency, gets[consistency], answer)
	}
}

// batchedGet is one request of a batch.
type batchedGet struct {
	protocol.Get
	index int // in the batch
}

// getWithConsistency waits once for a state that is recent enough, and then answers the gets. It
// leaves a get unanswered if the wait fails or the reply does not fit into the budget; conn.get
// then serves that request on its own.
func (c *conn) getWithConsistency(
	ctx context.Context, consistency byte, gets []batchedGet, answer func(int, []byte, error),
) {
	begun := time.Now()
	if len(gets) == 0 || c.awaitReadable(ctx, consistency) != nil {
		return
	}

	for _, g := range gets {
		reply, fits, err := c.quota.tryBuild(ctx, c.quota.reads, 0 /* reserved */, func() ([]byte, error) {
			return c.readValue(g.Get)
		})
		overBudget := err == nil && !fits
		if overBudget || errors.Is(err, leveldb.ErrClosed) || ctx.Err() != nil {
			continue
		}

		c.db.CountRead(ctx, begun, consistency, err)
		if err == nil {
			c.beginRequest() // conn.sent ends it
		}
		answer(g.index, reply, protocol.EncodeError(err))
	}
}

// awaitReadable blocks until the node's state is recent enough. Only this part of getTogether
// delays a stopping node. Otherwise a client that does not read its replies could block the
// shutdown.
func (c *conn) awaitReadable(ctx context.Context, consistency byte) error {
	if consistency == protocol.StaleReads {
		// ctx has no deadline. If the node still lacks its first copy of the data, conn.get waits.
		return c.db.Await(noWait, consistency)
	}

	const longPoll = false
	ctx, end, err := c.node.Begin(ctx, longPoll)
	if err != nil {
		return err
	}
	defer end()
	return c.db.Await(ctx, consistency)
}

// noWait is a context that is already done.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
