// Package database is the entry point for reads and writes on a node, both for in-process callers
// and, through package server, for remote clients. A [Handle] acts for one caller: it checks the
// caller's permissions, passes writes to package replica, and reads the node's own state once that
// is recent enough.
package database

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/openviews"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Config holds the dependencies of a Database, which its node provides. All fields are required.
type Config struct {
	Address    string
	Life       *lifecycle.Life
	Limits     session.Limits // size limits for writes
	RPCTimeout time.Duration
	TLS        bool // access control requires TLS

	ClusterID func() wire.ClusterID // zero while unknown
	Ancestors func() []string       // see [backup.Manifest]
	Members   func() []string       // returns the members' addresses

	// MayServeStale returns an error while the node is waiting to join a cluster. Such a node may
	// still have data from before it was removed.
	MayServeStale func() error
	// Copying reports whether the node has joined, and still lacks its first copy of the data. Stale
	// reads are linearizable meanwhile.
	Copying func() bool
	// AwaitMinLevel returns an error unless the cluster has reached [command.MinLevel].
	AwaitMinLevel func(context.Context) error
	// CheckGrants returns an error if the node's TLS mode does not allow the changes.
	CheckGrants func([]access.Change) error
	Denied      func(access.Caller, error) // logs a denied request
	Secrets     func() []string            // returns the fingerprints of the trusted secrets

	// Slow is called, with its caller's context, for each request that has taken SlowAfter or more.
	SlowAfter time.Duration
	Slow      func(context.Context, SlowRequest)

	// Answer serves the client requests that concern the node itself, not its data.
	Answer func(ctx context.Context, caller *Handle, method byte, payload []byte) ([]byte, error)
}

// Database is a node's database. It is safe for concurrent use.
type Database struct {
	Parts
	Feed     *feed.Feed // change feed for watches
	Counters *Counters

	ProcessViews, ClientViews openviews.Set // open views of in-process callers, and of remote clients

	config     Config
	created    time.Time
	cachedHash atomic.Pointer[feed.Position] // caches the latest result of history.hashAt
}

// Parts holds the components that exist only after the node has started. No operation runs before
// that.
type Parts struct {
	State   *statemachine.Machine
	Log     *raftlog.Log
	Peers   *rpc.Pool
	Replica *replica.Replica
}

// New returns the database of a node. The caller must set its Parts before the node runs.
func New(c Config) *Database {
	d := &Database{config: c, created: time.Now(), Counters: newCounters(c.SlowAfter, c.Slow)}
	d.Feed = feed.New(c.Life.Context, &c.Life.Tasks, history{d})
	return d
}

// As returns a handle with the permissions of caller. The views that the handle opens are tracked
// in views.
func (d *Database) As(caller access.Caller, views *openviews.Set) *Handle {
	return &Handle{Database: d, views: views, caller: caller}
}

// Await blocks until the local state is recent enough for a read at the given consistency level.
func (d *Database) Await(ctx context.Context, consistency byte) error {
	if err := d.config.Life.Begin(); err != nil {
		return err
	}
	defer d.config.Life.Done()
	if consistency == protocol.StaleReads {
		if err := d.config.MayServeStale(); err != nil || !d.config.Copying() {
			return err
		}
	}
	mode := replica.ByHeartbeats
	if consistency == protocol.LeaseReads {
		mode = replica.ByLease
	}
	return d.Replica.AwaitReadable(ctx, mode)
}

// ReadError translates an error of the state store into a public error. leveldb.ErrClosed becomes
// errs.ErrNotRunning, an I/O error becomes errs.ErrReadFailed, and corruption is handled by
// [StateError].
func ReadError(err error) error {
	if err == nil || err == leveldb.ErrNotFound {
		return err
	}
	var file *fs.PathError
	switch {
	case errors.Is(err, leveldb.ErrClosed):
		return errs.ErrNotRunning
	case errors.As(err, &file) && !errors.Is(err, storage.ErrCorrupt), storage.IsUnreadable(err):
		return fmt.Errorf("%w: %w", errs.ErrReadFailed, StateError(err))
	}
	return StateError(err)
}

// StateError wraps a storage.ErrCorrupt in errs.ErrCorrupt, which callers check for, and adds
// repair advice. The original error already names the file. Other errors pass through.
func StateError(err error) error {
	if !errors.Is(err, storage.ErrCorrupt) || errors.Is(err, errs.ErrCorrupt) {
		return err
	}

	singleNode := "a single node needs a backup"
	if storage.IsUnreadable(err) {
		singleNode = errs.RetryAdvice("restart the node") + singleNode
	}
	return fmt.Errorf("%w: %w; %s. If there are other members, a restart repairs the state, "+
		"and 'skiff serve' restarts the node by itself. Only if that fails: %s",
		errs.ErrCorrupt, err, singleNode, errs.RepairAdvice)
}
