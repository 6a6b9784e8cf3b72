// Package goleveldb opens goleveldb databases with options that avoid two upstream bugs, see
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
	return leveldb.Open(stor, withWorkarounds(o))
}

// OpenFile opens or creates a database in a directory.
func OpenFile(path string, o *opt.Options) (*leveldb.DB, error) {
	return leveldb.OpenFile(path, withWorkarounds(o))
}

// Recover rebuilds the manifest of a database in a storage, and opens it.
func Recover(stor storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	return leveldb.Recover(stor, withWorkarounds(o))
}

// RecoverFile rebuilds the manifest of a database in a directory, and opens it.
func RecoverFile(path string, o *opt.Options) (*leveldb.DB, error) {
	return leveldb.RecoverFile(path, withWorkarounds(o))
}

// withWorkarounds returns a copy of the options that avoids both bugs.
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
