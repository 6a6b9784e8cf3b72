//go:build !linux

package storage

import "github.com/syndtr/goleveldb/leveldb/storage"

// writeBack returns w unchanged. Incremental write-back needs Linux's sync_file_range.
func writeBack(w storage.Writer, _ storage.FileDesc) storage.Writer { return w }
