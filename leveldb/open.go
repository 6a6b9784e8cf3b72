package leveldb

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
	files "github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
)

// Open opens or creates a database in a storage. The database is never replicated.
func Open(stor storage.Storage, o *opt.Options) (db *DB, err error) {
	return wrap(files.OpenLocal(stor, o))
}

// Recover opens a damaged database in a storage, and recovers its readable tables. The database is
// never replicated.
func Recover(stor storage.Storage, o *opt.Options) (db *DB, err error) {
	return wrap(goleveldb.Recover(stor, o))
}

// WaitActive blocks until this machine may open the database at path. Afterwards OpenFile does not
// wait, and the path exists if the database does. It returns at once if path is not replicated.
//
// Call it after [Configure], before the program looks at the path or listens for requests. The path
// is missing on each new machine. Without WaitActive, a program that initializes a missing database
// does so again at its first failover.
//
// WaitActive starts this machine's member, migrates any existing data, and takes the lock of
// [ActiveOne]. The lock stays until [DB.Close], a loss (see [Lost]) or the exit of the process,
// even if OpenFile fails, is read-only or is never called. Until then, further calls return at
// once. With [ActiveAll] there is no lock, so several machines can still initialize the database.
//
// WaitActive creates the marker at path only after it has imported that directory, or if the
// database has keys, also while it waits. It never deletes a marker, or the empty directory of a
// database without keys.
// The options ErrorIfExist, ErrorIfMissing and ReadOnly of the next OpenFile test for the marker.
//
// If ctx is done first, WaitActive leaves the lock's queue, stops the member, and returns an error
// that matches ctx.Err(). After it has returned, ctx has no effect. Its other errors are those of
// [OpenFile]. It may be called concurrently.
func WaitActive(ctx context.Context, path string) error {
	if r := configured.Load(); r != nil && !r.staysLocal(path) {
		return r.waitActive(ctx, path)
	}
	return nil
}

// OpenFile opens or creates the database at path. Without [Configure], it opens a local goleveldb,
// and fails with [ErrReplicated] if the database has been migrated into a cluster.
//
// After Configure, OpenFile starts this machine's member of the cluster and returns a handle on it,
// unless path is one of the local paths. It waits until the cluster has a quorum. The first time,
// it also waits until all machines have started, and until any existing data has been migrated.
// With [ActiveOne] it also waits until no other machine has the database open, unless o is
// read-only. After [WaitActive], it waits for none of these.
//
// Without WaitActive, these rules apply to a replicated path:
//   - ErrorIfMissing and ReadOnly fail only if the cluster is new and has no data.
//   - ErrorIfExist fails if the path has a marker or data. With ActiveOne, it also fails if the
//     database has keys once this machine has the lock.
//   - With ActiveOne, after os.ErrNotExist, the next call that may create the database behaves as
//     with ErrorIfExist. So only one machine can "open, or else create".
//
// os.IsExist and os.IsNotExist recognize these errors.
func OpenFile(path string, o *opt.Options) (db *DB, err error) {
	if r := configured.Load(); r != nil && !r.staysLocal(path) {
		return r.openFile(path, o)
	}
	return openLocal(path, o, files.OpenLocalFile)
}

// RecoverFile opens a damaged database at path, and recovers its readable tables. For a replicated
// path, it first recovers any local goleveldb there, and then behaves like [OpenFile].
func RecoverFile(path string, o *opt.Options) (db *DB, err error) {
	r := configured.Load()
	if r == nil || r.staysLocal(path) {
		return openLocal(path, o, goleveldb.RecoverFile)
	}

	dir, err := datadir.Abs(path)
	if err != nil {
		return nil, err
	}
	if isDir(dir) && !isMarker(dir) {
		damaged, err := goleveldb.RecoverFile(dir, o)
		if err == nil {
			err = damaged.Close()
		}
		if err != nil {
			return nil, err
		}
	}
	return r.openFile(path, o)
}

// ErrReplicated means that a database has been migrated into a cluster, but this process is not
// configured for replication; see [Configure].
var ErrReplicated = errors.New("the database has moved into a cluster")

// openLocal opens a local goleveldb with open, or returns ErrReplicated if a marker is at path. It
// does not rely on the marker's empty directories, which some backup tools drop.
func openLocal(path string, o *opt.Options, open func(string, *opt.Options) (*leveldb.DB, error)) (*DB, error) {
	storedMarker, err := readMarker(filepath.Clean(path))
	if errs.FromOS(err) { // the file may be a marker, beside which goleveldb would create an empty database
		return nil, err
	}
	if storedMarker != nil {
		return nil, fmt.Errorf("%w: %s is in group %s at %s; call Configure before OpenFile, or set SKIFF_ADDRESS for ReplicateFromEnv",
			ErrReplicated, path, storedMarker.Group, address.Short(storedMarker.Address))
	}
	return wrap(open(path, o))
}

func wrap(db *leveldb.DB, err error) (*DB, error) {
	if err != nil {
		return nil, err
	}
	return &DB{local{db}}, nil
}
