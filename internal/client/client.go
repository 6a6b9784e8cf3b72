// Package client is the remote client of a cluster. It sends requests to the nodes, and tracks the
// membership and the leader.
//
// Reads go to the current node. Writes go to the leader if the client has a connection to it, and
// otherwise to the current node, which forwards them. If the current node is unreachable, stops or
// cannot serve a request, the client fails over to the next node and retries there. Retries are
// safe: sessions deduplicate writes, and all other requests are idempotent.
package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Config configures a Client. All fields are required unless their comment says otherwise.
type Config struct {
	Nodes []string // canonical addresses; may be empty if Discover is set
	// Discover returns canonical addresses of possible nodes, and an error if the list may be
	// incomplete. It may be nil.
	Discover func(context.Context) ([]string, error)
	// Pinned is optional. A pinned client connects only to Nodes. It sends its writes to the node
	// that serves its reads, instead of directly to the leader.
	Pinned    bool
	Transport rpc.Transport
	Security  *secure.Layer // nil without TLS; it also has the access token
	// As lists roles, joined by access.Separator, and limits the client to what each of them
	// permits. It may be empty; see wire.Preface.
	As      string
	Timeout time.Duration // for a dial, and for requests that the client makes on its own, such as for the members
	Idle    time.Duration // idle time after which a connection is closed
	// WaitTimeout is how long Connect retries unreachable nodes, and how long AwaitView waits for a
	// view to close.
	WaitTimeout time.Duration
	RetryWait   time.Duration // initial backoff, see session.RetryPolicy
	// RetryCount is the maximum number of retries, 0 for no limit.
	RetryCount int

	// AwaitMinLevel returns an error unless the cluster has reached [command.MinLevel]. A write calls
	// it if no node has reported that level yet.
	AwaitMinLevel func(context.Context) error
}

// Client is a client of a cluster. The keys that it takes and returns include their key space
// prefix, see package keyspace. It returns the errors of goleveldb and of packages errs, session
// and protocol. It is safe for concurrent use.
type Client struct {
	stopSampling func() // see sched.Watch

	config           Config
	ctx              context.Context
	cancel           context.CancelCauseFunc
	peers            *rpc.Pool
	retry            session.RetryPolicy
	abandoned        *session.Abandoned       // of all writers; shared with the clients that As returns
	writer           *session.Writer          // for writes that are neither large nor background
	largeWriter      *session.Writer          // for large writes, which the leader queues
	backgroundWriter *session.Writer          // for background (low-priority) writes
	lockCalls        protocol.LockCalls       // limits the concurrent LockKey requests
	commitQueries    *syncutil.KeyedSemaphore // limits the concurrent Reached requests
	timeout          time.Duration            // see Config.Timeout
	pinned           bool                     // see Config.Pinned
	seeds            []string                 // Config.Nodes
	refresh          chan struct{}            // signalled to make followMembers refresh the member list
	wg               sync.WaitGroup           // background goroutines; add to it only under mu
	cluster          *clusterIdentity         // shared with the clients that As returns
	openWatches      atomic.Int64             // watches share long polls if there are several
	slots            viewSlots                // queues transactions beyond the node's limit of open views
	pace             readPace                 // finds a faster node for reads

	mu             sync.Mutex
	nodes          []string                // known addresses; the first is the current node
	inOtherCluster map[string]bool         // nodes that belonged to another cluster at the last dial
	corruptSince   map[string]time.Time    // when a view first read corrupt data, by node
	lastUsed       string                  // node of the latest request; "" after a failover from it
	leader         string                  // receives writes; "" if unknown
	dialLeaderAt   time.Time               // earliest time to dial the leader, see LeaderDialSpread
	doubtedAt      time.Time               // when a command was first given up since the leader's last reply, or zero
	dials          map[string]*dialAttempt // latest dial, by node
	children       map[string]*Client      // created by As, by role

	lastID    atomic.Uint64 // last ID that the client assigned to a view or watch
	roundTrip atomic.Int64  // latest round-trip time, as a time.Duration
}

// New returns a client that is not connected yet, see [Client.Connect].
func New(config Config) *Client { return newClient(config, &clusterIdentity{}, &session.Abandoned{}) }

// newClient is New with the parts that a client shares with those that [Client.As] returns.
func newClient(config Config, cluster *clusterIdentity, abandoned *session.Abandoned) *Client {
	c := &Client{
		config: config,
		retry: session.RetryPolicy{
			Wait:    config.RetryWait,
			Count:   config.RetryCount,
			Polling: true,
			Eager:   config.RetryCount == 0,
		},
		timeout: config.Timeout,
		pinned:  config.Pinned,
		seeds:   config.Nodes,

		refresh:   make(chan struct{}, 1),
		cluster:   cluster,
		abandoned: abandoned,

		nodes:          config.Nodes,
		inOtherCluster: map[string]bool{},
		corruptSince:   map[string]time.Time{},
		dials:          map[string]*dialAttempt{},
	}

	c.slots.free = semaphore.NewWeighted(protocol.MaxViews)
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.stopSampling = sched.Watch(func() {})

	c.peers = rpc.NewClientPool(rpc.ClientConfig{
		Transport:      config.Transport,
		Security:       config.Security,
		Timeout:        config.Timeout,
		Idle:           config.Idle,
		ClusterID:      func() wire.ClusterID { return c.cluster.get() },
		KnowsOtherNode: c.hasOtherNodes,
		Cause:          errs.ContextError,
		As:             config.As,
	})
	c.commitQueries = syncutil.NewKeyedSemaphore(maxCommitQueries, commitReserve, commitReservePerGoal)
	c.lockCalls = protocol.NewLockCalls(protocol.MaxLockCalls)

	// Ordinary, large and low-priority writes each have a writer with its own session.
	c.writer = c.newWriter(c.send)
	c.largeWriter = c.newWriter(c.send)
	c.backgroundWriter = c.newWriter(func(ctx context.Context, cmd []byte) (command.Result, error) {
		return c.send(ctx, command.InBackground(cmd))
	})
	return c
}

// newWriter returns a session writer that sends its commands with send. A client is not told about
// leader changes, so the writer retries by polling.
func (c *Client) newWriter(send func(context.Context, []byte) (command.Result, error)) *session.Writer {
	return session.New(c.ctx, session.Config{
		Send:          send,
		LeaderChanged: func() <-chan struct{} { return nil },
		ClusterID:     c.tokenClusterID,
		Retry:         c.retry,
		Abandoned:     c.abandoned,
	})
}

// Close closes the client and waits for its goroutines. Requests in flight fail with
// leveldb.ErrClosed.
func (c *Client) Close() {
	c.mu.Lock()
	c.cancel(leveldb.ErrClosed)
	children := slices.Collect(maps.Values(c.children))
	c.mu.Unlock()

	for _, child := range children {
		child.Close()
	}

	writers := []*session.Writer{c.writer, c.largeWriter, c.backgroundWriter}
	for _, w := range writers {
		w.Close(leveldb.ErrClosed)
	}
	c.wg.Wait()
	for _, w := range writers {
		c.endSession(w)
	}

	c.peers.Close()
	c.stopSampling()
}

// As returns a client whose permissions are the intersection of c's and a role's. The new client
// has its own connections, and is closed with c.
func (c *Client) As(role string) *Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if child := c.children[role]; child != nil {
		return child
	}

	config := c.config
	config.Nodes = slices.Clone(c.nodes)
	// config.As lists the roles that restrict the client. Add the new role to it.
	switch {
	case config.As != "":
		config.As += access.Separator + role
	case role == "":
		config.As = access.Separator // no role: an empty As would mean no restriction
	default:
		config.As = role
	}

	child := newClient(config, c.cluster, c.abandoned)
	if c.ctx.Err() != nil {
		child.cancel(leveldb.ErrClosed)
		child.stopSampling()
		return child
	}

	child.wg.Go(child.followMembers) // keeps the child's member list up to date
	if c.children == nil {
		c.children = map[string]*Client{}
	}
	c.children[role] = child
	return child
}

// endSession closes a writer's session, so that short-lived clients do not fill the cluster's
// session table. If the request fails, the session expires later.
func (c *Client) endSession(w *session.Writer) {
	if endCommand := w.EndSession(); endCommand != nil {
		ctx, cancel := sched.WithTimeout(context.Background(), min(c.timeout, time.Second))
		defer cancel()
		_, _ = c.send(ctx, endCommand)
	}
}

// goUnlessClosed runs fn in a goroutine that Close waits for. It returns false, without running fn,
// if the client is closed.
func (c *Client) goUnlessClosed(fn func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.wg.Go(fn)
	return true
}

// Go runs fn in a goroutine, unless the client is closed. Close cancels fn's context and waits for
// fn.
func (c *Client) Go(fn func(context.Context)) { c.goUnlessClosed(func() { fn(c.ctx) }) }

// goWithTimeout is like Go for a short request: fn's context also expires after Config.Timeout. It
// returns false if the client is closed.
func (c *Client) goWithTimeout(fn func(context.Context)) bool {
	return c.goUnlessClosed(func() {
		ctx, cancel := sched.WithTimeout(c.ctx, c.timeout)
		defer cancel()
		fn(ctx)
	})
}

// tokenClusterID returns the cluster ID that is embedded in a session.Token, with which a caller
// can later ask for the result of a write. If the ID is not known yet, it returns zero, and has the
// ID fetched in the background, with the member list.
func (c *Client) tokenClusterID() wire.ClusterID {
	id := c.cluster.get()
	if id.IsZero() {
		syncutil.Signal(c.refresh)
	}
	return id
}
