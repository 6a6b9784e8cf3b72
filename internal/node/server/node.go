package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Node holds a Server's dependencies on its node. All fields but Shared are required.
type Node struct {
	Address     string
	Logger      *slog.Logger
	Limits      session.Limits // size limits for writes
	Memory      int64          // bytes for requests and replies
	Shared      *Shared        // budget shared with other nodes; replaces Memory
	MaxMessage  int            // size of the largest request or reply, in bytes
	ViewTimeout time.Duration  // idle time after which a view or watch expires
	WaitTimeout time.Duration  // bounds how long a batch of gets or progress checks waits

	// Begin registers a request, and returns a context that is also cancelled when the node stops.
	// A stopping node waits until end is called, unless the request is a long poll.
	Begin func(ctx context.Context, longPoll bool) (_ context.Context, end func(), err error)
	// Database returns the database with a caller's permissions.
	Database func(access.Caller) Database

	Members    func() []string                            // returns the members' addresses
	Leader     func() string                              // returns the leader's address, or ""
	Decode     func(cmd []byte) (*command.Command, error) // decodes a client's command; errors match errs.ErrNotApplied
	HasSession func(id uint64) bool                       // reports whether a session still exists
	Denied     func(access.Caller, error)                 // counts and logs a denied request
}

// Database is the replicated database as this node serves it to one caller, with that caller's
// permissions. A consistency is encoded as in the protocol, see skiff.Consistency. Keys include
// their key space prefix, see package keyspace.
type Database interface {
	// Submit makes one attempt to apply a command that contains the given number of writes. The
	// error is errs.ErrNotApplied or errs.ErrUnknownOutcome. counted means that a node's metrics
	// already have a failure of these writes.
	Submit(ctx context.Context, cmd []byte, writes int, counted bool) (command.Result, error)
	// CheckCommand returns an error if the node must not propose the command.
	CheckCommand(ctx context.Context, c *command.Command) error

	// Await blocks until this node's state is recent enough for a consistency. GetApplied reads
	// from that state. CountRead records a read's latency and outcome in the metrics.
	Await(ctx context.Context, consistency byte) error
	GetApplied(key []byte) (value []byte, version uint64, expiry int64, err error)
	CountRead(ctx context.Context, begun time.Time, consistency byte, err error)

	View(ctx context.Context, consistency byte) (database.View, error)
	Watch(request protocol.WatchRequest) database.Watch

	// LockKey blocks until the caller is at the head of a key's queue. UnlockKey leaves the queue.
	LockKey(ctx context.Context, key []byte) (id uint64, err error)
	UnlockKey(ctx context.Context, id uint64)

	// Answer serves a request that needs no per-connection state.
	Answer(ctx context.Context, method byte, payload []byte) ([]byte, error)
}
