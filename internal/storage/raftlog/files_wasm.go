package raftlog

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
)

// bbolt does not compile for WebAssembly, so the log is always in memory there. Package datadir
// refuses a directory before any of these functions is called.
type (
	boltStore struct{ raft.LogStore }
	walLog    struct{ *walfile.Log }
)

func OpenDir(string, Kind) (*Stores, error) { return nil, errors.ErrUnsupported }

func OpenReadOnly(context.Context, string, Kind, func(string, error)) (*Log, error) {
	return nil, errors.ErrUnsupported
}

func ReadTerm(context.Context, string, func(string, error)) (uint64, error) {
	return 0, errors.ErrUnsupported
}
