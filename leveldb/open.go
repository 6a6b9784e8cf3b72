package leveldb

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage/goleveldb"
)

// Open opens or creates a database in a storage. It always stays on this machine.
func Open(stor storage.Storage, o *opt.Options) (db *DB, err error) {
	return wrap(goleveldb.Open(stor, o))
}

// Recover opens a damaged database in a storage, as far as its tables are readable. It always stays on this machine.
func Recover(stor storage.Storage, o *opt.Options) (db *DB, err error) {
	return wrap(goleveldb.Recover(stor, o))
}

// OpenFile opens or creates the database at path. Without [Replicate] that is a goleveldb, and OpenFile fails with
// [ErrReplicated] if the database has moved into a cluster.
//
// After Replicate, OpenFile starts this machine's member of the cluster and returns a handle on it, unless path stays on
// this machine. It waits until the cluster has quorum, at the first time until all machines have started, and until the
// data of one that had some is in the cluster. After [ReplicateOne] it also waits until no other machine has the database
// open, unless o is read-only.
func OpenFile(path string, o *opt.Options) (db *DB, err error) {
	if m := configured.Load(); m != nil && !m.staysLocal(path) {
		return m.openFile(path, o)
	}
	return openLocal(path, o, goleveldb.OpenFile)
}

// RecoverFile opens a damaged database at path, as far as its tables are readable. If the database is in a cluster, or
// moves there now, the rest is as in [OpenFile].
func RecoverFile(path string, o *opt.Options) (db *DB, err error) {
	m := configured.Load()
	if m == nil || m.staysLocal(path) {
		return openLocal(path, o, goleveldb.RecoverFile)
	}
	if isDir(path) {
		damaged, err := goleveldb.RecoverFile(path, o)
		if err == nil {
			err = damaged.Close()
		}
		if err != nil {
			return nil, err
		}
	}
	return m.openFile(path, o)
}

// ErrReplicated means that a database is in a cluster, and that this process was not configured for it, see [Replicate].
var ErrReplicated = errors.New("the database has moved into a cluster")

func openLocal(path string, o *opt.Options, open func(string, *opt.Options) (*leveldb.DB, error)) (*DB, error) {
	db, err := open(path, o)
	if err != nil {
		if n, _ := readMarker(filepath.Clean(path)); n != nil {
			return nil, fmt.Errorf("%w: %s is in group %s at %s; call Replicate before OpenFile, or set SKIFF_ADDRESS for ReplicateFromEnv", ErrReplicated, path, n.Group, n.Address)
		}
	}
	return wrap(db, err)
}

func wrap(db *leveldb.DB, err error) (*DB, error) {
	if err != nil {
		return nil, err
	}
	return &DB{local{db}}, nil
}
