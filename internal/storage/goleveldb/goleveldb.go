// Package goleveldb opens goleveldb databases with workarounds for three upstream bugs, see
// docs/internals/upstream.md. Skiff itself opens every goleveldb database through this package.
//
// The functions have the same signatures as goleveldb's. They do not modify the caller's options,
// which may be nil.
package goleveldb

import (
	"math"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Open opens or creates a database in a storage.
func Open(stor storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	return leveldb.Open(withCheckedReads(stor), withWorkarounds(o))
}

// OpenFile opens or creates a database in a directory.
func OpenFile(path string, o *opt.Options) (*leveldb.DB, error) {
	return OpenDir(path, o.GetReadOnly(), o, Open)
}

// Recover rebuilds the manifest of a database in a storage, and opens it.
func Recover(stor storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	return leveldb.Recover(withCheckedReads(stor), withWorkarounds(o))
}

// RecoverFile rebuilds the manifest of a database in a directory, and opens it.
func RecoverFile(path string, o *opt.Options) (*leveldb.DB, error) {
	return OpenDir(path, false /* readOnly */, o, Recover)
}

// OpenDir opens a directory's storage, and calls open. The database closes the storage with itself.
func OpenDir(
	path string, readOnly bool, o *opt.Options, open func(storage.Storage, *opt.Options) (*leveldb.DB, error),
) (*leveldb.DB, error) {
	stor, err := storage.OpenFile(path, readOnly)
	if err != nil {
		return nil, err
	}
	db, err := open(closeOnUnlock{durableStorage{stor}}, o)
	if err != nil {
		_ = stor.Close() // fails if Unlock has closed it
	}
	return db, err
}

// withWorkarounds returns a copy of the options that avoids two of the bugs.
func withWorkarounds(user *opt.Options) *opt.Options {
	var o opt.Options
	if user != nil {
		o = *user
	}
	// A rotated manifest can lose the sequence number, and with it committed keys
	// (TestManifestRotationLosesKeys). Each Open writes a new manifest anyway.
	if o.MaxManifestFileSize <= 0 {
		o.MaxManifestFileSize = math.MaxInt64
	}
	// A new table can reuse the file number of a removed table, whose blocks must not stay in the
	// cache (TestReusedFileNumberReturnsOldBlocks).
	o.BlockCacheEvictRemoved = true
	return &o
}
