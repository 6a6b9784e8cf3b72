package database

import (
	"context"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
)

// maxCountedEntries bounds the work of one request for limits.
const maxCountedEntries = 1 << 20

// LimitsFor returns this node's size limits for writes, and what q asks about indexes. Only an admin
// could find that out by reads, and they would cost each range deletion further requests.
func (h *Handle) LimitsFor(ctx context.Context, q session.LimitsRequest) (reply session.LimitsReply, err error) {
	reply.Limits, err = h.Limits(ctx)
	if err != nil || q.Keys == nil || h.hasNoIndexes(*q.Keys) {
		return reply, err
	}

	v, err := h.snapshot(ctx, protocol.LinearizableReads)
	if err != nil {
		return reply, err
	}
	defer v.snap.Release()

	// Unlike mayRead, this logs no denial.
	mayNotRead := func(keys util.Range) bool { return v.rights.Check(h.caller, access.Reading(keys)) != nil }
	if mayNotRead(*q.Keys) {
		return reply, nil
	}

	indexes, err := statemachine.IndexesIn(v.snap, *q.Keys)
	switch {
	case err != nil:
	case q.Entries > 0:
		reply.End, err = statemachine.FirstKeyBeyond(v.snap, indexes, *q.Keys, min(q.Entries, maxCountedEntries), ctx.Err)
	default:
		reply.Indexes = slices.DeleteFunc(indexes, func(x indexing.Index) bool {
			return mayNotRead(*util.BytesPrefix(x.RowKey("")))
		})
	}
	return reply, ReadError(err)
}

// hasNoIndexes reports whether this node knows of no index of a range. It does not ask the leader. An
// index that is too new for it has few entries.
func (h *Handle) hasNoIndexes(keys util.Range) bool {
	var indexes []indexing.Index
	err := h.withStore(func(s *storage.Store) (err error) {
		indexes, err = statemachine.IndexesIn(s, keys)
		return err
	})
	return err == nil && len(indexes) == 0
}
