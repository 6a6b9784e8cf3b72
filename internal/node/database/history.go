package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// history implements feed.Source on the node's Raft log. The log does not show which writes had no
// effect, so that information comes from the state.
type history struct{ *Database }

func (h history) Applied() uint64                       { return h.State.Applied() }
func (h history) Advanced(index uint64) <-chan struct{} { return h.State.Advanced(index) }

// Read returns the changes of the applied log entry at index, or nil if it has changed no key. It
// returns a *feed.CompactedError if the log no longer has the entry, or if the state no longer
// records which of its writes had an effect.
func (h history) Read(index uint64) (*feed.Commit, error) {
	if err := h.config.Life.Begin(); err != nil {
		return nil, err
	}
	defer h.config.Life.Done()

	var entry raft.Log
	err := h.Log.Committed(index, &entry)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return nil, &feed.CompactedError{Wanted: index}
	case err != nil || entry.Type != raft.LogCommand: // raft's own entries yield nil, nil
		return nil, ReadError(err)
	}

	stamp, err := command.DecodeStamp(entry.Extensions)
	if err != nil {
		return nil, err
	}
	c, err := command.Decode(entry.Data)
	if err != nil || c.Kind != command.KindWrite {
		return nil, err
	}

	effectsKnown, err := h.State.ClearSkippedWrites(index, c.Writes) // zeroes writes without effect
	if err != nil {
		return nil, ReadError(err)
	}
	if !effectsKnown {
		return nil, &feed.CompactedError{Wanted: index}
	}
	previous, hasPrevious, err := h.State.Previous(index)
	if err != nil {
		return nil, ReadError(err)
	}

	commit := &feed.Commit{Index: index, Time: stamp.Time, Hash: hashOf(&entry), Previous: hasPrevious}
	for i, w := range c.Writes {
		lifetimes := w.Lifetimes()
		for _, op := range w.Ops {
			before := previous[len(commit.Changes)] // keyed by the change's position in the entry
			change := feed.Change{
				Name:            op.WrittenKey(index, c.Seq+uint64(i)),
				Value:           op.Value,
				Deleted:         op.Kind == command.OpDelete,
				Previous:        before.Value,
				PreviousVersion: before.Version,
				Expiry:          expiryAfter(op, w, lifetimes),
			}
			if op.Compressed {
				change.Defer(op.PlainSize(), op.PlainValue)
			}
			commit.Changes = append(commit.Changes, change)
		}
	}

	if len(commit.Changes) == 0 {
		return nil, nil
	}
	return commit, nil
}

// expiryAfter returns [feed.Change.Expiry] for an operation of w.
func expiryAfter(op command.Op, w command.Write, lifetimes map[string]command.Lifetime) int64 {
	switch {
	case op.Kind != command.OpDelete:
		return lifetimes[string(op.Key)].Expiry
	case w.IsKeepers():
		return command.ExpiryEnded
	}
	return 0
}

// Fetch asks the other members for the commits from index on, which this node's log no longer has.
// It returns the commits that affect ranges, and the index at which to continue. The error is a
// *feed.CompactedError if the members that answered have compacted the entry too, and
// errs.ErrUnreachable if a later attempt may succeed.
func (h history) Fetch(ctx context.Context, index uint64, ranges []util.Range) ([]feed.Commit, uint64, error) {
	var mu sync.Mutex
	var found protocol.HistoryReply
	compacted := &feed.CompactedError{Wanted: index}
	if own, err := h.History(ctx, protocol.HistoryRequest{
		From:   index,
		Ranges: ranges,
	}); err == nil && own.Oldest > index {
		compacted.Oldest = own.Oldest
	}

	var lastErr error
	compactedReplies := 0
	anyBehind := false
	request := protocol.HistoryRequest{From: index, Ranges: ranges}
	// Ask one member after the other, with hedging, until the callback returns true.
	rpc.First(ctx, h.others(), func(ctx context.Context, _ int, member string) bool {
		reply, err := h.fetchFrom(ctx, member, request)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case found.Next > index: // another member was faster
		case err != nil:
			lastErr = fmt.Errorf("ask %s for the history: %w", member, err)
		case reply.Next > index: // the member has the entry
			found = reply
		case reply.Oldest == 0: // the member has not applied the entry yet
			anyBehind = true
		default: // the member has compacted the entry too
			compactedReplies++
			if compacted.Oldest == 0 || reply.Oldest < compacted.Oldest {
				compacted.Oldest = reply.Oldest
			}
		}
		return found.Next > index
	})

	switch {
	case found.Next > index:
		feed.SetHashes(found.Commits, found.Hashes)
		feed.SetExpiries(found.Commits, found.Expiries)
		return found.Commits, found.Next, nil
	case anyBehind:
		return nil, 0, errs.WithCause(errs.ErrUnreachable, fmt.Errorf("the other members are behind version %d", index))
	case compactedReplies > 0 || lastErr == nil:
		return nil, 0, compacted
	}
	return nil, 0, errs.WithCause(errs.ErrUnreachable, lastErr)
}

// others returns the addresses of the other members.
func (h history) others() []string {
	return slices.DeleteFunc(h.config.Members(), func(member string) bool { return member == h.config.Address })
}

// fetchFrom sends a history request to one member, see Database.History.
func (h history) fetchFrom(
	ctx context.Context, member string, request protocol.HistoryRequest,
) (r protocol.HistoryReply, err error) {
	ctx, cancel := sched.WithTimeout(ctx, h.config.RPCTimeout)
	defer cancel()

	encoded, err := msgpack.Marshal(&request)
	if err != nil {
		return r, err
	}

	data, err := h.Peers.Call(ctx, member, protocol.MethodHistory, encoded)
	if err == nil {
		err = msgpackutil.Unmarshal(data, &r)
	}
	return r, err
}

// hashOf returns the hash that identifies a log entry in a watch cursor, see [feed.Position]. It
// returns 0 for entries that cannot identify a history: raft's own entries can be identical in two
// histories, and relocating a cluster rewrites the entries that contain addresses.
func hashOf(entry *raft.Log) uint64 {
	rewrittenByRelocation := command.IsInit(entry.Data) || command.IsAdmit(entry.Data) || command.IsLocation(entry.Data)
	if entry.Type != raft.LogCommand || rewrittenByRelocation {
		return 0
	}
	var singleEntry storage.History // starts empty, so that the hash covers only this entry
	singleEntry.Follow(storage.Position{Index: entry.Index, Term: entry.Term}, entry.Extensions, entry.Data)
	return singleEntry.Applied.Sum
}

// positionAt returns the point from which a watch resumes after the applied entry at index: the
// index, and a hash that identifies the history up to it.
func (h history) positionAt(index uint64) (feed.Position, error) {
	hash, err := h.hashAt(index)
	return feed.Position{Index: index, Hash: hash}, err
}

// hashAt returns the hash of the last write at or before the applied entry at index. Here, a write
// is any entry that has a hash, see hashOf. It returns 0 if the log no longer has that write.
func (h history) hashAt(index uint64) (uint64, error) {
	if err := h.config.Life.Begin(); err != nil {
		return 0, err
	}
	defer h.config.Life.Done()

	cached := h.cachedHash.Load() // an idle node is asked for the same position repeatedly
	hash := uint64(0)
	for i := index; i > 0 && hash == 0; i-- {
		if cached != nil && cached.Index == i {
			hash = cached.Hash
			break
		}
		var entry raft.Log
		if err := h.Log.Committed(i, &entry); errors.Is(err, raft.ErrLogNotFound) {
			return 0, nil
		} else if err != nil {
			return 0, ReadError(err)
		}
		hash = hashOf(&entry)
	}

	h.cachedHash.Store(&feed.Position{Index: index, Hash: hash})
	return hash, nil
}

// verify checks the position from which a watch resumes: a log index, and the hash of the last
// write up to it. It returns feed.ErrUnknownVersion if the hash belongs to a different history.
// This node must have applied position.Index. If neither this node nor a responsive member still
// has that write, the hash is accepted: the history after the position may still be complete, as on
// a node that has just received a snapshot.
func (h history) verify(ctx context.Context, position feed.Position) error {
	clusterHash, err := h.hashAt(position.Index)
	if err != nil {
		return err
	}

	if clusterHash == 0 { // this node's log no longer has that write, so ask the other members
		// an unresponsive member must not delay every watch
		ctx, cancel := sched.WithTimeout(ctx, h.config.RPCTimeout/4)
		defer cancel()

		var remoteHash atomic.Uint64
		rpc.First(ctx, h.others(), func(ctx context.Context, _ int, member string) bool {
			reply, _ := h.fetchFrom(ctx, member, protocol.HistoryRequest{From: position.Index + 1, OnlyHash: true})
			// Before is the member's hash of that write, or 0 if unknown. The first hash wins.
			return reply.Before != 0 && remoteHash.CompareAndSwap(0, reply.Before)
		})
		clusterHash = remoteHash.Load()
	}

	if clusterHash != 0 && clusterHash != position.Hash {
		return fmt.Errorf("%w: the history up to version %d differs from the cursor's; the cluster's data was rolled back",
			feed.ErrUnknownVersion, position.Index)
	}
	return nil
}

// History returns the commits in this node's Raft log from r.From on, up to a size limit. If the
// node has no such entries, reply.Next equals r.From. With r.OnlyHash, it returns only the hash of
// the last write before r.From.
func (d *Database) History(ctx context.Context, r protocol.HistoryRequest) (reply protocol.HistoryReply, err error) {
	const maxEntries = 10_000 // entries per reply, which take well below RPCTimeout to read
	reply.Next = r.From
	if r.OnlyHash {
		if r.From > 0 && r.From-1 <= d.State.Applied() {
			reply.Before, err = history{d}.hashAt(r.From - 1)
			return reply, err
		}
		return reply, nil
	}

	defer func() { reply.Expiries = feed.Expiries(reply.Commits) }()
	size := 0
	hasRoom := func() bool { return size < protocol.MaxScanBytes && reply.Next < r.From+maxEntries }
	for ; hasRoom() && reply.Next <= d.State.Applied() && ctx.Err() == nil; reply.Next++ {
		c, err := (history{d}).Read(reply.Next)
		if errors.Is(err, feed.ErrCompacted) {
			first, err := d.Log.FirstIndex()
			reply.Oldest = cmp.Or(first, d.State.Applied()+1) // after a snapshot transfer the log is empty
			return reply, err
		}
		if err != nil {
			return reply, err
		}

		if c == nil {
			continue
		}
		part, err := c.Part(r.Ranges).Resolved()
		if err != nil {
			return reply, ReadError(err)
		}
		if len(part.Changes) > 0 {
			reply.Commits = append(reply.Commits, part)
			reply.Hashes = append(reply.Hashes, part.Hash)
			size += part.Size()
		}
	}
	return reply, context.Cause(ctx)
}
