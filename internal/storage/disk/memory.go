package disk

import (
	"sync"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Memory is an in-memory [Disk]. Its data is lost when the volume is closed.
type Memory struct{}

// Move implements Disk. It does nothing.
func (Memory) Move(_, _ string) error { return nil }

// Open implements Disk.
func (Memory) Open(address, _ string) (Volume, error) {
	return &memoryVolume{identity: datadir.NewIdentity(address, "memory")}, nil
}

type memoryVolume struct {
	mu       sync.Mutex
	identity datadir.Identity
}

// Identity implements Volume.
func (v *memoryVolume) Identity() datadir.Identity {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.identity
}

// Update implements Volume.
func (v *memoryVolume) Update(change func(*datadir.Identity)) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	change(&v.identity)
	return nil
}

// SetClusterID implements Volume.
func (v *memoryVolume) SetClusterID(id string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.identity.SetClusterID("in memory", id)
}

// State implements Volume.
func (*memoryVolume) State() (storage.Root, error) { return storage.NewMemoryRoot(), nil }

// Raft implements Volume.
func (*memoryVolume) Raft() (*raftlog.Stores, error) {
	return raftlog.MemoryStores(), nil
}

// SyncDirEntries implements Volume.
func (*memoryVolume) SyncDirEntries() error { return nil }

// Close implements Volume.
func (*memoryVolume) Close() error { return nil }
