// Package repair replaces a damaged state with a copy from another member, and scrubs tables so that
// damage is found while healthy copies exist.
//
// A repair runs before raft starts: under a running raft, an older state would skip entries. It needs
// no leader, since every member's state is a committed prefix of the log.
//
// Invariants:
//
//   - The node keeps every entry that it has acknowledged: the new state and the log together reach as
//     far as the old ones did. So its votes stay valid, and it needs no readmission.
//   - Nothing is deleted before the new state is verified, durable and current. After an earlier crash
//     the node has the old state, and the record of its damage.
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

// ErrNoSource means that no other member could be asked for its state.
var ErrNoSource = errors.New("no other member answers")

// Repair is one attempt to repair the state of a node that starts.
type Repair struct {
	Volume       disk.Volume
	Root         storage.Root
	Log          *raftlog.Log
	Old          *storage.Store // nil if it does not open
	StateOptions *opt.Options

	// Sources are the addresses of nodes that may be members. Dial connects to one for its state,
	// and is called concurrently.
	Sources []string
	Dial    func(ctx context.Context, source string) (net.Conn, error)
	// Load returns an error unless this version can run a state machine on a state.
	Load func(*storage.Store) error

	history *storage.History // of Old; nil if it cannot be read
	reached uint64           // the last log index in Old
}

// Run fetches a state from the most recent source whose export completes, and makes it the current
// one. The caller then closes Old, and opens the current state, which removes the old one.
func (r *Repair) Run(ctx context.Context) (source string, index uint64, err error) {
	if err := r.prepare(); err != nil {
		return "", 0, err
	}
	var failures []error
	answered := false
	for _, source := range r.rank(ctx) {
		answered = answered || source.answered
		if source.err == nil {
			var state snapshot.Fetched
			if state, source.err = r.fetch(ctx, source.address); source.err == nil {
				return source.address, state.Marker.Index, r.install(state)
			}
		}
		if source.answered { // the error of a dial names the address
			source.err = fmt.Errorf("from %s: %w", address.Short(source.address), source.err)
		}
		failures = append(failures, source.err)
	}
	if !answered {
		failures = append([]error{ErrNoSource}, failures...)
	}
	return "", 0, errors.Join(failures...)
}

// candidate is a source, and the log index of the state that it offers.
type candidate struct {
	address  string
	answered bool // the dial has succeeded
	index    uint64
	err      error
}

// rank asks all sources for their index, and returns them with the highest first. The state of a
// lagging source would make this node's stale reads go back in time.
func (r *Repair) rank(ctx context.Context) []candidate {
	candidates := make([]candidate, len(r.Sources))
	var asking sync.WaitGroup
	for i, source := range r.Sources {
		asking.Go(func() {
			c := &candidates[i]
			c.address = source
			c.err = r.withConn(ctx, source, func(conn net.Conn) error {
				marker, err := snapshot.Peek(conn)
				c.answered, c.index = true, marker.Index
				return err
			})
		})
	}
	asking.Wait()
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.index, a.index) })
	return candidates
}

// withConn calls use with a connection to a source, which is closed when use returns or ctx is done.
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

// prepare reads what is left of the old state, and checks that log, term and vote can be trusted.
func (r *Repair) prepare() error {
	if err := Allowed(r.Volume.Identity()); err != nil {
		return err
	}
	var term uint64
	if r.Old != nil {
		history, errHistory := r.Old.History()
		reached, errReached := disk.Reached(r.Old)
		if errHistory == nil && errReached == nil {
			r.history, r.reached, term = &history, reached.Index, reached.Term
		}
	}
	last, err := r.Log.LastIndex()
	if err == nil && last == 0 && r.history == nil {
		return errors.New("the log is empty, so it is unknown what this node has acknowledged")
	}
	return errors.Join(err, r.Log.CheckTerm(term))
}

// fetch receives and verifies a state. After an error nothing is left of it.
func (r *Repair) fetch(ctx context.Context, source string) (state snapshot.Fetched, err error) {
	err = r.withConn(ctx, source, func(conn net.Conn) (err error) {
		state, err = snapshot.Fetch(conn, r.Root, r.StateOptions, r.accept)
		return err
	})
	if err != nil {
		return state, err
	}
	if err := errors.Join(r.verify(state.Store), state.Store.Close()); err != nil {
		return state, errors.Join(err, r.Root.Remove(state.Name))
	}
	return state, nil
}

// accept decides by its announcement whether a state is worth receiving.
func (r *Repair) accept(m storage.Marker, size int64) error {
	if free, known := r.Root.Free(); known && size > free {
		return snapshot.NoSpace(size, free)
	}
	first, errFirst := r.Log.FirstIndex()
	last, errLast := r.Log.LastIndex()
	if err := errors.Join(errFirst, errLast); err != nil {
		return err
	}
	if !covers(m.Index, first, last, r.reached) {
		return fmt.Errorf("its state is at log index %d, and the log here lacks entries after that", m.Index)
	}
	return nil
}

// covers reports whether a state at index, and a log from first to last (0 if it is empty), have no
// gap, and together have all entries up to reached.
func covers(index, first, last, reached uint64) bool {
	return first <= index+1 && max(index, last) >= reached
}

// verify returns an error if next must not replace the old state.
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
	if r.history != nil && r.history.Contradicts(theirs) {
		return &statemachine.DivergedError{Index: r.history.Applied.Index}
	}
	return r.Load(next)
}

// install makes a verified state the current one. Like a snapshot from a leader, a state of a later
// term raises the node's term first.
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
	if err := r.Volume.Update(noteRepair); err != nil {
		return &InstallError{err}
	}
	return nil
}

// InstallError is a failed write while the new state became the current one. Either state may be
// current now, so the node must not run.
type InstallError struct{ Err error }

func (e *InstallError) Error() string { return "install the repaired state: " + e.Err.Error() }
func (e *InstallError) Unwrap() error { return e.Err }

// HasGap reports whether a state ends before the log begins, as after the loss of its journal.
func HasGap(state *storage.Store, log *raftlog.Log) bool {
	marker, errMarker := state.Marker()
	first, errFirst := log.FirstIndex()
	return errMarker == nil && errFirst == nil && first > marker.Index+1
}
