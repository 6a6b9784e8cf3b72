// Package repair replaces a corrupt state store with a copy from another member. It also scrubs
// tables, so that corruption is found while healthy copies still exist.
//
// A repair runs before raft starts: if raft were running, installing an older state would skip
// entries. A repair needs no leader, since every member's state is the result of a committed prefix
// of the log.
//
// Invariants:
//   - The node keeps every entry that it has acknowledged: the new store and the log together reach
//     at least as far as the old store and the log did. So its votes stay valid, and it needs no
//     readmission.
//   - Nothing is deleted before the new store is verified, durable and current. After a crash
//     before that point, the node still has the old store and the record of its corruption.
package repair

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// ErrNoSource means that no other member was reachable to provide its state.
var ErrNoSource = errors.New("no other member is reachable")

// Repair is one attempt to repair the state store of a starting node.
type Repair struct {
	Volume       disk.Volume
	Root         storage.Root
	Log          *raftlog.Log
	Old          *storage.Store // the corrupt store; nil if it cannot be opened
	StateOptions *opt.Options

	// Sources are the addresses of nodes that may be members. Dial opens a connection to fetch a
	// source's state, and is called concurrently.
	Sources []string
	Dial    func(ctx context.Context, source string) (net.Conn, error)
	// Load returns an error unless this version can run a state machine on a store.
	Load func(*storage.Store) error

	oldHistory *storage.History // of Old; nil if it cannot be read
	reached    uint64           // the last log index that Old covers; 0 if it cannot be read
	oldMarker  storage.Marker   // of Old; zero if it cannot be read
}

// Run fetches a copy of the state, trying the most up-to-date source first, and makes it the
// current store. The caller then closes Old and opens the current store, which removes the old
// store.
func (r *Repair) Run(ctx context.Context) (source string, index uint64, err error) {
	if err := r.prepare(); err != nil {
		return "", 0, err
	}

	var failures []error
	anyReachable := false
	for _, source := range r.rankSources(ctx) {
		anyReachable = anyReachable || source.reachable
		if source.err == nil {
			var state snapshot.Fetched
			if state, source.err = r.fetch(ctx, source.address); source.err == nil {
				return source.address, state.Marker.Index, r.install(state)
			}
		}
		if source.reachable { // a dial error already names the address
			source.err = fmt.Errorf("from %s: %w", address.Short(source.address), source.err)
		}
		failures = append(failures, source.err)
	}

	if !anyReachable {
		failures = append([]error{ErrNoSource}, failures...)
	}
	return "", 0, errors.Join(failures...)
}

// candidate is a node from which the state may be fetched, and the log index of that state.
type candidate struct {
	address   string
	reachable bool // the dial has succeeded
	index     uint64
	err       error
}

// rankSources asks all sources for their index, and returns them with the highest index first. The
// state of a lagging source would make this node's stale reads go back in time.
func (r *Repair) rankSources(ctx context.Context) []candidate {
	candidates := make([]candidate, len(r.Sources))
	var asking sync.WaitGroup
	for i, source := range r.Sources {
		asking.Go(func() {
			c := &candidates[i]
			c.address = source
			c.err = r.withConn(ctx, source, func(conn net.Conn) error {
				marker, err := snapshot.Peek(conn)
				c.reachable = true
				c.index = marker.Index
				return err
			})
		})
	}
	asking.Wait()

	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.index, a.index) })
	return candidates
}

// withConn calls use with a connection to a source, which is closed when use returns or ctx is
// done.
func (r *Repair) withConn(ctx context.Context, source string, use func(net.Conn) error) error {
	conn, err := r.Dial(ctx, source)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // nothing more is expected
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	if err = use(conn); err != nil && ctx.Err() != nil {
		return errs.ContextError(ctx)
	}
	return err
}

// prepare reads whatever is still readable from the old store, and checks that the log, the term
// and the vote can be trusted.
func (r *Repair) prepare() error {
	if err := Allowed(r.Volume.Identity()); err != nil {
		return err
	}

	var storeTerm uint64
	if r.Old != nil {
		history, errHistory := r.Old.History()
		reached, errReached := disk.Reached(r.Old)
		marker, errMarker := r.Old.Marker()
		if errors.Join(errHistory, errReached, errMarker) == nil {
			r.oldHistory, r.oldMarker = &history, marker
			r.reached = reached.Index
			storeTerm = reached.Term
		}
	}

	last, err := r.Log.LastIndex()
	if err == nil && last == 0 && r.oldHistory == nil {
		return errors.New("the log is empty, so it is unknown what this node has acknowledged")
	}
	return errors.Join(err, r.Log.CheckTerm(storeTerm))
}

// fetch receives and verifies a copy of the state. After an error, the copy is removed.
func (r *Repair) fetch(ctx context.Context, source string) (state snapshot.Fetched, err error) {
	err = r.withConn(ctx, source, func(conn net.Conn) (err error) {
		state, err = snapshot.Fetch(ctx, conn, r.Root, r.StateOptions, r.Log.First(), r.accept)
		return err
	})
	if err != nil {
		return state, err
	}

	err = r.verify(state.Store)
	if m := r.extend(state.Marker); err == nil && m.Index > state.Marker.Index {
		state.Marker, err = m, state.Store.Mark(m)
	}

	if err := errors.Join(err, state.Store.Close()); err != nil {
		return state, errors.Join(err, r.Root.Remove(state.Name))
	}
	return state, nil
}

// extend returns the latest marker that is valid for a copy with the marker m. The old store can show
// that only no-ops and barriers follow the copy's last applied entry, even if the source lacks them.
// This node's log may already have been compacted up to them.
func (r *Repair) extend(m storage.Marker) storage.Marker {
	if m.Applied != 0 && m.Applied == r.oldMarker.Applied && m.Index < r.oldMarker.Index {
		return r.oldMarker
	}
	return m
}

// accept decides from the transfer's header whether a state is usable, before it is received. m has
// the state's log position, and size is its estimated number of bytes.
func (r *Repair) accept(m storage.Marker, size int64) error {
	if free, known := r.Root.Free(); known && size > free {
		return snapshot.NoSpace(size, free)
	}

	first, errFirst := r.Log.FirstIndex()
	last, errLast := r.Log.LastIndex()
	if err := errors.Join(errFirst, errLast); err != nil {
		return err
	}
	if !covers(r.extend(m).Index, first, last, r.reached) {
		return fmt.Errorf("its state is too old: it is at log index %d, and this node's log lacks entries after that index",
			m.Index)
	}
	return nil
}

// covers reports whether a state at index and a log from first to last have no gap between them,
// and together contain all entries up to reached. first and last are 0 for an empty log.
func covers(index, first, last, reached uint64) bool {
	return first <= index+1 && max(index, last) >= reached
}

// verify returns an error if the fetched store next must not replace the old store: it belongs to
// another cluster, has applied different entries, or cannot be loaded by this version.
func (r *Repair) verify(next *storage.Store) error {
	id, err := next.ClusterID()
	if err != nil {
		return err
	}
	if own := r.Volume.Identity().ClusterID; hex.EncodeToString(id) != own {
		return fmt.Errorf("its state belongs to cluster %x, not %s", id, own)
	}

	theirs, err := next.History()
	if err != nil {
		return err
	}
	if r.oldHistory != nil && r.oldHistory.Contradicts(theirs) {
		return &statemachine.DivergedError{Index: r.oldHistory.Applied.Index}
	}
	return r.Load(next)
}

// install makes a verified store the current store. If the state is from a later term, install
// first raises the node's term, as a snapshot from a leader would.
func (r *Repair) install(state snapshot.Fetched) error {
	term, err := r.Log.Term()
	if err == nil && state.Marker.Term > term {
		err = r.Log.SetTerm(state.Marker.Term)
	}
	if err == nil {
		err = r.Root.SetCurrent(state.Name)
	}
	if err != nil {
		return &InstallError{err}
	}

	if err := r.Volume.Update(recordRepair); err != nil {
		return &InstallError{err}
	}
	return nil
}

// InstallError means that a write failed while the new store was being made current. Either store
// may be current now, so the node must not run.
type InstallError struct{ Err error }

func (e *InstallError) Error() string { return "install the repaired state: " + e.Err.Error() }
func (e *InstallError) Unwrap() error { return e.Err }

// HasGap reports whether entries are missing between a store's latest Raft snapshot (its marker)
// and the start of the log, for example because the store has lost its journal.
func HasGap(state *storage.Store, log *raftlog.Log) bool {
	marker, errMarker := state.Marker()
	first, errFirst := log.FirstIndex()
	return errMarker == nil && errFirst == nil && first > marker.Index+1
}
