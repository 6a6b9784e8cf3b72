package client

import (
	"errors"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// sharedPoll multiplexes the long polls of many watches on one connection over a few MethodPoll
// requests. A watch "resumes" when it asks for its next changes. The alternative is a "separate
// request": a MethodWatch long poll for one watch. See [protocol.PollRequest] for the protocol. It
// is safe for concurrent use.
//
// A connection has at most one sharedPoll, because any request may return any watch's result.
type sharedPoll struct {
	client *Client
	node   string
	conn   *rpc.Conn

	mu       sync.Mutex
	waiting  map[uint64]chan<- answer // the resumed watches, by ID
	unsent   protocol.PollRequest     // resumptions for the next request
	requests int                      // in flight, or about to be sent
	starting bool                     // a request is about to be sent, and will take unsent
}

// The errors with which a sharedPoll answers a watch. Both lead to a MethodWatch request.
var (
	errNeedsSeparateRequest = errors.New("the result needs a separate request")
	errPollFailed           = errors.New("the result may be lost") // the watch needs a new ID
)

// maxResumed limits the watches that one MethodPoll request asks changes for. The node does not
// charge a waiting request to the connection's memory if it is smaller than 4 KiB.
const maxResumed = 200

// sharedPollAt returns the sharedPoll, which multiplexes the long polls of watches, of the latest
// connection to a node. It returns nil without a connection.
func (c *Client) sharedPollAt(node string) *sharedPoll {
	c.mu.Lock()
	defer c.mu.Unlock()
	dial := c.dials[node]
	if dial == nil {
		return nil
	}

	select {
	case <-dial.done:
		return dial.poll
	default:
		return nil
	}
}

// resume asks for a watch's next changes, those after a log index, by adding the watch to the next
// shared long poll. Exactly one answer is sent to the channel, which must not block.
func (p *sharedPoll) resume(id, after uint64, answers chan<- answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting[id] = answers
	p.unsent.IDs = append(p.unsent.IDs, id)
	p.unsent.After = append(p.unsent.After, after)
	p.startRequest()
}

// cancel answers a watch with errPollFailed, unless it has been answered already.
func (p *sharedPoll) cancel(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deliver(id, answer{err: errPollFailed})
}

// startRequest starts a long poll if watches have asked for changes since the last one was sent, or
// if too few long polls wait at the node for results. It does nothing if a request is about to be
// sent (p.starting). The caller holds mu.
func (p *sharedPoll) startRequest() {
	wantedRequests := min(len(p.waiting), protocol.MaxPolls)
	needed := len(p.unsent.IDs) > 0 || p.requests < wantedRequests
	if p.starting || !needed {
		return
	}

	p.starting = p.client.goUnlessClosed(p.runRequest)
	if p.starting {
		p.requests++
	} else { // the client is closed
		p.failAll()
	}
}

// runRequest sends one long poll on behalf of many watches, and passes the results to them.
func (p *sharedPoll) runRequest() {
	sched.Yield() // let the other watches that the same reply has woken join this request
	reply, decoded, err := p.roundTrip(p.takeUnsent())

	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests--

	// Fail over only if the node has failed during the request. A connection that was closed
	// earlier, for example as idle, yields a different error.
	nodeFailed := errors.Is(err, wire.ErrConnLost) || protocol.RetryElsewhere(err)
	if len(p.waiting) > 0 && nodeFailed {
		p.client.failOver(p.node)
	}
	if err != nil {
		p.failAll()
		return
	}

	for _, id := range reply.Separate { // watches that must ask with a MethodWatch request of their own
		p.deliver(id, answer{err: errNeedsSeparateRequest})
	}
	for i, result := range reply.Results {
		for _, id := range result.IDs {
			watchReply := decoded[i]
			watchReply.Commits = slices.Clone(watchReply.Commits) // Next modifies the slice, but not the changes
			p.deliver(id, answer{reply: watchReply})
		}
	}

	p.startRequest()
}

// takeUnsent dequeues up to maxResumed watches that have asked for their next changes, and returns
// the request for them. It starts another request if one is needed.
func (p *sharedPoll) takeUnsent() (r protocol.PollRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := min(len(p.unsent.IDs), maxResumed)
	r.IDs = p.unsent.IDs[:n]
	r.After = p.unsent.After[:n]
	p.unsent.IDs = p.unsent.IDs[n:]
	p.unsent.After = p.unsent.After[n:]

	p.starting = false // watches that ask from now on need another request
	p.startRequest()
	return r
}

// roundTrip sends a request. It returns the node's reply. decoded[i] is the decoded form of
// reply.Results[i].Reply.
func (p *sharedPoll) roundTrip(
	r protocol.PollRequest,
) (reply protocol.PollReply, decoded []protocol.WatchReply, err error) {
	payload, err := msgpack.Marshal(&r)
	if err != nil {
		return reply, nil, err
	}

	data, _, err := p.client.callOn(p.client.ctx, p.conn, p.node, protocol.MethodPoll, payload)
	if err != nil {
		return reply, nil, err
	}

	err = msgpackutil.Unmarshal(data, &reply)
	decoded = make([]protocol.WatchReply, len(reply.Results))
	for i := 0; i < len(decoded) && err == nil; i++ {
		decoded[i], err = decodeWatchReply(reply.Results[i].Reply)
	}
	return reply, decoded, err
}

// deliver answers a watch, if it still waits. The caller holds mu.
func (p *sharedPoll) deliver(id uint64, a answer) {
	if answers := p.waiting[id]; answers != nil {
		delete(p.waiting, id)
		answers <- a
	}
}

// failAll answers all watches with errPollFailed. The caller holds mu.
func (p *sharedPoll) failAll() {
	p.unsent = protocol.PollRequest{}
	for id := range p.waiting {
		p.deliver(id, answer{err: errPollFailed})
	}
}
