// Package disk abstracts where a node stores its data: in a data directory, in memory, or on a
// simulated disk in tests.
package disk

import (
	"context"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Disk is the storage of a node, which only one node can open at a time.
type Disk interface {
	// Move changes the node address that the disk belongs to. It returns the same errors as
	// [datadir.Move].
	Move(from, to string) error
	// Open opens the disk for the node at an address. It returns the same errors as [datadir.Open].
	Open(address, logStore string) (Volume, error)
}

// Volume is an open [Disk]. All methods may be called concurrently.
type Volume interface {
	// Identity returns which node and cluster the disk belongs to.
	Identity() datadir.Identity
	// Update changes the identity. It is durable when Update returns nil.
	Update(change func(*datadir.Identity)) error
	// SetClusterID records the cluster that the disk belongs to, permanently. It is durable when
	// SetClusterID returns nil.
	SetClusterID(id string) error

	// State returns the parent directory of the state stores.
	State() (storage.Root, error)
	// Raft opens the Raft log store and the stable store.
	Raft() (*raftlog.Stores, error)
	// SyncDirEntries fsyncs the data directory and its raft and state subdirectories, so that the
	// directory entries of newly created stores survive a crash.
	SyncDirEntries() error

	// Close releases the disk. All stores that were opened on it must be closed first.
	Close() error
}

type contextKey struct{}

// With returns a context that makes a node that is started with it store everything on d instead of
// in its data directory.
func With(ctx context.Context, d Disk) context.Context {
	return context.WithValue(ctx, contextKey{}, d)
}

// From returns the disk that [With] stored in ctx, or nil.
func From(ctx context.Context) Disk {
	d, _ := ctx.Value(contextKey{}).(Disk)
	return d
}
