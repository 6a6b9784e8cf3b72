package skiff

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// fsm implements raft.FSM over the state machine. raft calls ApplyBatch, Snapshot and Restore
// from one goroutine. The other methods are safe for concurrent use.
type fsm struct {
	*statemachine.Machine
	ctx            context.Context // the node's context; cancels all waits
	snapshots      *snapshotStore
	latencyHistory *latency.History // nil in offline tools
	isLeader       func() bool      // nil in offline tools

	longestPause time.Duration // maximum backpressure delay while compactions are behind

	entries []statemachine.Entry // buffer reused by ApplyBatch
}

// newStateMachine returns a state machine that decodes raft's configurations and reports the errors
// of this package.
func newStateMachine(store *storage.Store, c statemachine.Config) (*statemachine.Machine, error) {
	c.DecodeMembers = decodeMembers
	if onFailure := c.OnFailure; onFailure != nil {
		c.OnFailure = func(err error) { onFailure(machineError(err)) }
	}
	m, err := statemachine.New(store, c)
	return m, machineError(err)
}

// Apply implements raft.FSM; raft uses ApplyBatch instead.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. Each response is a command.Result, or an error if the
// machine has failed.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	results, err := f.apply(logs)
	for i := range responses {
		if err != nil {
			responses[i] = err
		} else {
			responses[i] = results[i]
		}
	}
	return responses
}

// apply passes committed entries to the state machine. Afterwards it sleeps if the state store's
// compactions are behind (backpressure), and records the timing for slow request reports.
func (f *fsm) apply(logs []*raft.Log) ([]command.Result, error) {
	start := time.Now()

	f.entries = f.entries[:0]
	for _, l := range logs {
		e := statemachine.Entry{Index: l.Index, Term: l.Term, Data: l.Data, Stamp: l.Extensions}
		if l.Type == raft.LogConfiguration {
			e.Kind = statemachine.Membership
		}
		f.entries = append(f.entries, e)
	}

	results, err := f.Machine.Apply(f.entries)
	clear(f.entries) // lets the entries' data be garbage collected

	isLeader := f.isLeader != nil && f.isLeader()
	f.Store().Throttle(f.ctx, isLeader, f.longestPause)

	if f.latencyHistory != nil && len(logs) > 0 {
		f.latencyHistory.Applied(logs[0].Index, logs[len(logs)-1].Index, logs[0].AppendedAt, start)
	}
	return results, machineError(err)
}

// Snapshot implements raft.FSM. The state is already on disk, so Snapshot only captures the applied
// index, and copies no data; see snapshotStore.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.Failure(); err != nil {
		return nil, machineError(err)
	}
	return f.snapshots.take(), nil
}

// Restore implements raft.FSM. It replaces the state with a snapshot that was already received.
// raft passes only the snapshot's token, a short ID; the data has arrived on a separate connection.
func (f *fsm) Restore(token io.ReadCloser) error {
	return errors.Join(f.snapshots.restore(token), token.Close())
}

// waitApplied waits until the entry at index is applied. It fails if ctx is done or the node stops
// first.
func (f *fsm) waitApplied(ctx context.Context, index uint64) error {
	for f.Applied() < index {
		select {
		case <-f.Advanced(index):
		case <-ctx.Done():
			return contextError(ctx)
		case <-f.ctx.Done():
			return contextError(f.ctx)
		}
	}
	return nil
}

// machineError converts a state machine error so that it matches the public sentinel errors and
// includes repair advice.
func machineError(err error) error {
	if d, ok := errors.AsType[*statemachine.DivergedError](err); ok {
		return &divergedError{d.Index}
	}
	if _, ok := errors.AsType[*statemachine.OutdatedError](err); ok && !errors.Is(err, ErrOutdated) {
		return fmt.Errorf("%w: %w", ErrOutdated, err)
	}
	return stateError(err)
}
