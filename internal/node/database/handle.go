package database

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/openviews"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage"
)

// Handle accesses a database with the permissions of one caller. A read is authorized against the
// same state that it reads. A write is authorized by the state machine when it is applied. Keys
// include their key space prefix, see package keyspace. It is safe for concurrent use.
type Handle struct {
	*Database
	views  *openviews.Set // tracks the views that this handle opens
	caller access.Caller  // "" is the embedding program, which has all permissions
}

// As returns a handle whose permissions are the intersection of h's permissions and the role's
// permissions.
func (h *Handle) As(role string) *Handle {
	return &Handle{Database: h.Database, views: h.views, caller: h.caller.As(role)}
}

// Node returns the address of the node.
func (h *Handle) Node() string { return h.config.Address }

// read waits until the state is recent enough for the consistency level. It then calls fn with the
// state store if the caller has the permission need, see [statemachine.Machine.ReadAs].
func (h *Handle) read(ctx context.Context, consistency byte, need access.Need, fn func(*storage.Store) error) error {
	if err := h.Await(ctx, consistency); err != nil {
		return err
	}
	return h.translateError(h.State.ReadAs(h.caller, need, fn))
}

// withStore calls fn with the state store, however old it is, for statistics and maintenance. It
// checks no permission.
func (h *Handle) withStore(fn func(*storage.Store) error) error {
	if err := h.config.Life.Begin(); err != nil {
		return err
	}
	err := h.config.MayServeStale()
	h.config.Life.Done() // a long compaction must not delay Stop
	if err != nil {
		return err
	}

	return ReadError(h.State.ReadAs("", access.Any, fn))
}

// translateError is like ReadError, but also counts and logs a permission error, and wraps it in
// errs.ErrDenied.
func (h *Handle) translateError(err error) error {
	if _, denied := errors.AsType[*access.DeniedError](err); denied {
		h.RecordDenial(h.caller, err)
		return errs.WithCause(errs.ErrDenied, err)
	}
	return ReadError(err)
}

// RecordDenial counts and logs a request that has been denied. It does not reject anything itself.
func (d *Database) RecordDenial(c access.Caller, err error) {
	d.Counters.Denied.Add(1)
	d.config.Denied(c, err)
}

// May returns an error unless the caller has the permission need; access.Any stands for any
// permission at all. Before it denies a request, it catches up with the leader and checks again,
// because the permission may have just been granted.
func (h *Handle) May(ctx context.Context, need access.Need) error {
	if h.caller == "" { // the embedding program has all permissions
		return nil
	}

	rights, err := h.appliedPermissions()
	if err != nil || rights.Check(h.caller, need) == nil {
		return err
	}

	if err := h.Await(ctx, protocol.LinearizableReads); err != nil {
		return err
	}
	return h.translateError(h.State.Rights().Check(h.caller, need))
}

// appliedPermissions returns the permission table in this node's state. It fails unless the node is
// running, because the state does not exist before that.
func (h *Handle) appliedPermissions() (*access.Table, error) {
	if err := h.config.Life.Begin(); err != nil {
		return nil, err
	}
	defer h.config.Life.Done()
	return h.State.Rights(), nil
}

// MayAdminister returns an error unless the caller has the admin permission. Other components carry
// out admin requests without checking permissions again, so the node first catches up, in case the
// permission was revoked.
func (h *Handle) MayAdminister(ctx context.Context) error {
	if h.caller == "" { // the embedding program has all permissions
		return nil
	}

	if h.config.TLS { // access control requires TLS
		if err := h.Await(ctx, protocol.LinearizableReads); err != nil {
			return err
		}
	}
	return h.May(ctx, access.Administration)
}

// Get returns the value of a key, and the log index that wrote it.
func (h *Handle) Get(
	ctx context.Context, consistency byte, key []byte, ro *opt.ReadOptions,
) (value []byte, version uint64, err error) {
	begun := h.Counters.now()
	var readErr error
	read := func() { value, version, readErr = h.State.GetAs(h.caller, key, ro) }
	if err = h.readWhenCurrent(ctx, consistency, read); err == nil {
		err = h.translateError(readErr)
	} else {
		value, version = nil, 0 // discard the result of a speculative read
	}

	h.Counters.Read(ctx, begun, consistency, err)
	return value, version, err
}

// readWhenCurrent calls read, and may call it twice, see [replica.Replica.ReadSpeculatively]. If it
// returns nil, the last call saw a state that is recent enough for the consistency level.
func (h *Handle) readWhenCurrent(ctx context.Context, consistency byte, read func()) (err error) {
	// ctx may carry a slot of a semaphore that limits concurrent reads; usually it does not. The
	// slot must be taken after the wait and before the read, which rules out a speculative read.
	slot := budget.SlotOf(ctx)
	alreadyRead := false
	if consistency == protocol.LinearizableReads && slot == nil {
		if err := h.config.Life.Begin(); err != nil {
			return err
		}
		defer h.config.Life.Done()
		alreadyRead, err = h.Replica.ReadSpeculatively(ctx, read)
	} else if err = h.Await(ctx, consistency); err == nil {
		err = slot.Take(ctx)
	}

	if err == nil && !alreadyRead {
		read()
	}
	return err
}

// CountRead records a read's result and latency in the metrics.
func (h *Handle) CountRead(ctx context.Context, begun time.Time, consistency byte, err error) {
	h.Counters.Read(ctx, begun, consistency, err)
}

// Has reports whether a key exists.
func (h *Handle) Has(ctx context.Context, consistency byte, key []byte, ro *opt.ReadOptions) (has bool, err error) {
	begun := h.Counters.now()
	err = h.read(ctx, consistency, access.Key(access.Read, key), func(s *storage.Store) (err error) {
		has, err = s.Has(key, ro)
		return err
	})
	h.Counters.Read(ctx, begun, consistency, err)
	return has, err
}

// TimeOf returns when a version, which is a log index, was written, in microseconds since 1970. The
// error is leveldb.ErrNotFound if the version is not applied, or its time is unknown.
func (h *Handle) TimeOf(ctx context.Context, consistency byte, version uint64) (int64, error) {
	if err := h.Await(ctx, consistency); err != nil {
		return 0, err
	}
	if err := h.May(ctx, access.Any); err != nil {
		return 0, err
	}

	if version > h.State.Applied() {
		return 0, leveldb.ErrNotFound
	}
	written := h.State.TimeOf(version)
	if written == 0 {
		return 0, leveldb.ErrNotFound
	}
	return written, nil
}

// ClusterID returns the cluster's ID. If the ID is not known yet, it first catches up with the
// leader.
func (h *Handle) ClusterID(ctx context.Context) (wire.ClusterID, error) {
	if id := h.config.ClusterID(); !id.IsZero() {
		return id, nil
	}
	err := h.Await(ctx, protocol.LinearizableReads)
	return h.config.ClusterID(), err
}

// Limits returns this node's size limits for writes.
func (h *Handle) Limits(ctx context.Context) (session.Limits, error) {
	return h.config.Limits, h.May(ctx, access.AnyWriter)
}

// Property returns a property of the node's goleveldb.
func (h *Handle) Property(ctx context.Context, name string) (value string, err error) {
	if err := h.MayAdminister(ctx); err != nil {
		return "", err
	}

	err = h.withStore(func(s *storage.Store) (err error) {
		value, err = s.GetProperty(name)
		return err
	})
	return value, err
}

// DBStats returns statistics of the node's goleveldb.
func (h *Handle) DBStats(ctx context.Context) (stats leveldb.DBStats, err error) {
	if err := h.May(ctx, access.Any); err != nil {
		return stats, err
	}
	err = h.withStore(func(s *storage.Store) error { return s.Stats(&stats) })
	return stats, err
}

// SizeOf estimates the sizes of ranges on the node's disk, in bytes.
func (h *Handle) SizeOf(ctx context.Context, ranges []util.Range) (sizes leveldb.Sizes, err error) {
	for _, r := range ranges {
		if err := h.May(ctx, access.Reading(r)); err != nil {
			return nil, err
		}
	}
	if err := h.May(ctx, access.Any); err != nil {
		return nil, err
	}

	err = h.withStore(func(s *storage.Store) (err error) {
		sizes, err = s.SizeOf(ranges)
		return err
	})
	return sizes, err
}

// CompactRange compacts a range on the node's disk.
func (h *Handle) CompactRange(ctx context.Context, r util.Range) error {
	if err := h.MayAdminister(ctx); err != nil {
		return err
	}
	return h.withStore(func(s *storage.Store) error { return s.CompactRange(r) })
}
