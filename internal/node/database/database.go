// Package database is where reads and writes enter a node, from callers in the process and, by package server, from clients. A [Handle]
// has the rights of one caller: it checks them, gives writes to package replica, and reads the node's own state once that is recent enough.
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

// Config is what a database needs of its node. All fields are required.
type Config struct {
	Address    string
	Life       *lifecycle.Life
	Limits     session.Limits // of writes
	RPCTimeout time.Duration
	TLS        bool // without it there are no rights

	ClusterID func() wire.ClusterID // zero while it is not known
	Members   func() []string       // addresses

	// MayServeStale returns an error while the node waits to join a cluster. It may still have the data from before it was
	// removed.
	MayServeStale func() error
	// MayHaveRights returns an error unless all members can check who a caller is.
	MayHaveRights func(context.Context) error
	Denied        func(access.Caller, error) // logs what a caller was denied

	// Slow is called for each request that has taken SlowAfter or more.
	SlowAfter time.Duration
	Slow      func(SlowRequest)

	// Answer answers the requests of clients that are about the node.
	Answer func(ctx context.Context, caller *Handle, method byte, payload []byte) ([]byte, error)
}

// Database is a node's database. It is safe for concurrent use.
type Database struct {
	Parts
	Feed     *feed.Feed // of watches
	Counters *Counters

	ProcessViews, ClientViews openviews.Set // those that callers in this process have open, and clients

	config    Config
	made      time.Time
	lastPlace atomic.Pointer[feed.Place] // the latest result of hashAt
}

// Parts are those that exist when the node has started. Before that, no operation begins.
type Parts struct {
	State   *statemachine.Machine
	Log     *raftlog.Log
	Peers   *rpc.Pool
	Replica *replica.Replica
}

// New returns the database of a node. Its Parts are set before the node runs.
func New(c Config) *Database {
	d := &Database{config: c, made: time.Now(), Counters: newCounters(c.SlowAfter, c.Slow)}
	d.Feed = feed.New(c.Life.Context, &c.Life.Tasks, history{d})
	return d
}

// As returns a handle with the rights of a caller. Its views belong to a set.
func (d *Database) As(caller access.Caller, views *openviews.Set) *Handle {
	return &Handle{d, views, caller}
}

// Await returns when the local state is recent enough for a read with a consistency.
func (d *Database) Await(ctx context.Context, consistency byte) error {
	if err := d.config.Life.Begin(); err != nil {
		return err
	}
	defer d.config.Life.Done()
	if consistency == protocol.StaleReads {
		return d.config.MayServeStale()
	}
	proof := replica.ByHeartbeats
	if consistency == protocol.LeaseReads {
		proof = replica.ByLease
	}
	return d.Replica.AwaitReadable(ctx, proof)
}

// ReadError turns an error of the local store into a public one: leveldb.ErrClosed means here that
// the node has stopped, and an error of a file is errs.ErrReadFailed.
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

// StateError adds the kind that callers check. The file is named by storage.
func StateError(err error) error {
	if err != nil && errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, errs.ErrCorrupt) {
		return fmt.Errorf("%w: %w; a restart repairs the state from another member, and 'skiff serve' restarts the node by itself. Only if that fails: %s",
			errs.ErrCorrupt, err, errs.RepairAdvice)
	}
	return err
}
