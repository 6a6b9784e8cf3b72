package disk

import (
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Directory is the path of a data directory.
type Directory string

// Move implements Disk.
func (d Directory) Move(from, to string) error { return datadir.Move(string(d), from, to) }

// Open implements Disk.
func (d Directory) Open(address, logStore string) (Volume, error) {
	dir, err := datadir.Open(string(d), address, logStore)
	if err != nil {
		return nil, err
	}
	return Dir{dir}, nil
}

// Dir is an open data directory. It implements [Volume].
type Dir struct{ *datadir.Dir }

// State implements Volume.
func (v Dir) State() (storage.Root, error) { return storage.NewDirRoot(v.Path("state")) }

// Raft implements Volume.
func (v Dir) Raft() (*raftlog.Stores, error) {
	return raftlog.OpenDir(v.Path("raft"), raftlog.Kind(v.Identity().LogStore))
}

// SyncDirEntries implements Volume. It fsyncs the data directory and its two subdirectories.
func (v Dir) SyncDirEntries() error {
	for _, d := range []string{v.Path(), v.Path("raft"), v.Path("state")} {
		if err := datadir.SyncDir(d); err != nil {
			return err
		}
	}
	return nil
}

// OpenStopped opens and locks the data directory of a stopped node, whatever its address. It
// returns the same errors as [datadir.OpenExisting].
func OpenStopped(path string) (Dir, error) {
	dir, err := datadir.OpenExisting(path)
	return Dir{dir}, err
}
