package table

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

// This file is the caller's side of Table.Update; group.go is the transaction's side.
//
// Each key with calls in progress has a queue, and exactly one group: the calls at the front of the
// queue, with a goroutine that runs their transaction. It sends each member the current value, and the
// member's own goroutine replies with the next. The only user code that it runs is that of indexes.

// rowState is the encoded value of a key, or its absence. The value is a string, so that no
// function can modify another's.
type rowState struct {
	value    string
	found    bool
	deadline time.Time     // of a function's result, or zero; see Table.WithExpiry
	declared []declaration // of a function's result
}

// bytes implements previousValue.
func (s rowState) bytes() ([]byte, error) {
	if !s.found {
		return nil, nil
	}
	return []byte(s.value), nil
}

// checked returns s for a write that replaces the stored state of key, unless a unique index refuses it.
func (s rowState) checked(tx *skiff.Tx, key []byte, stored rowState) (rowState, error) {
	r := encodedRow{key: key, declared: s.declared}
	if stored.found && r.declared != nil {
		r = r.replacing([]byte(stored.value))
	}
	s.declared = r.declared
	return s, r.checkUnique(tx)
}

// modifier decodes a value, calls the user's function and encodes its result.
type modifier func(rowState) (rowState, error)

// updater holds a table's per-key queues of Update calls.
type updater struct {
	db     *skiff.DB
	mu     sync.Mutex            // guards queues, and the marked fields of calls and groups
	queues map[string]*list.List // of *call, by key, in order of arrival
}

func newUpdater(db *skiff.DB) *updater { return &updater{db: db, queues: map[string]*list.List{}} }

// call is one call of Update.
type call struct {
	ctx    context.Context
	input  chan rowState // from the group; never blocks, since each input is answered before the next
	output chan reply    // to the group
	done   chan struct{} // closed when the call is out of the queue; then the fields below are final

	// Guarded by updater.mu.
	queue   *list.List
	element *list.Element // nil once it is out of the queue
	group   *group        // nil while it waits for the next group
	state   callState
	err     error // of the transaction
	refusal error // of an index, for the function's last result
}

// callState is the progress of a call in the current attempt of its group.
type callState int

const (
	pending callState = iota // the current attempt has no reply from the function
	staged                   // its result is part of the current attempt
	failed                   // it has returned an error in the current attempt
	slow                     // it has timed out, and continues alone
)

// reply is the record of one run of a modifier.
type reply struct {
	input, output rowState
	err           error
}

func (m modifier) run(input rowState) *reply {
	output, err := m(input)
	return &reply{input: input, output: output, err: err}
}

// update applies modify to a key, in a group with the concurrent calls for the same key. If applied
// is true, the key was set to the result of the last run of modify. The group shares one
// transaction, whose result is c.err. A call that is too slow for it gets its own transaction.
func (u *updater) update(ctx context.Context, key []byte, modify modifier) (applied bool, err error) {
	if ctx.Err() != nil {
		return false, updateError(skiff.ErrNotApplied, contextCause(ctx))
	}

	c := u.enqueue(ctx, key)
	lastRun := u.serveGroup(ctx, c, modify)
	switch {
	case c.state == slow, errors.Is(c.err, skiff.ErrTooLarge): // another member's value may be the large one
		return u.updateAlone(ctx, key, modify, lastRun)
	case c.state == staged: // the function has succeeded, so the transaction's result is the call's
		return isCommitted(c.err), c.err
	case c.state == failed && isCommitted(c.err): // the function has failed on a valid input
		return false, cmp.Or(c.refusal, lastRun.err)
	case c.state == failed && errors.Is(c.err, skiff.ErrUnknownOutcome):
		// Do not return the function's error: it may be based on values that were never committed.
		return false, updateError(skiff.ErrNotApplied, fmt.Errorf("it depends on other updates: %w", c.err))
	}
	return false, c.err // not nil: no attempt commits while a member is pending
}

// isCommitted reports whether a write with this result was applied, even if it has not reached its
// commit level.
func isCommitted(err error) bool { return err == nil || errors.Is(err, skiff.ErrNotEverywhere) }

// enqueue adds a call to the key's queue, and starts a group if the queue was empty.
func (u *updater) enqueue(ctx context.Context, key []byte) *call {
	c := &call{ctx: ctx, input: make(chan rowState, 1), output: make(chan reply, 1), done: make(chan struct{})}

	u.mu.Lock()
	defer u.mu.Unlock()

	c.queue = u.queues[string(key)]
	if c.queue == nil {
		c.queue = list.New()
		u.queues[string(key)] = c.queue
	}

	c.element = c.queue.PushBack(c)
	if c.queue.Len() == 1 {
		u.startGroup(key, c.queue)
	}
	return c
}

// serveGroup runs modify on the caller's goroutine each time the shared transaction sends the row's
// current value, until the call is done. It returns the last reply, or nil if modify never ran.
func (u *updater) serveGroup(ctx context.Context, c *call, modify modifier) (lastRun *reply) {
	defer u.leaveGroup(ctx, c) // also if modify panics or exits
	for {
		select {
		case current := <-c.input:
			lastRun = modify.run(current)
			if ctx.Err() != nil {
				return lastRun
			}
			c.output <- *lastRun
		case <-c.done:
			return lastRun
		case <-ctx.Done():
			return lastRun
		}
	}
}

// leaveGroup takes a call out of its group, if it is still in it, and waits until the call is done.
//
// The last member of a group instead cancels the transaction and waits for its result. So the
// group's goroutine always has a caller that waits for it, and a caller that is alone gets the same
// error as from DB.Update, with a retry token.
func (u *updater) leaveGroup(ctx context.Context, c *call) {
	u.mu.Lock()
	switch {
	case c.element == nil: // the call is already done
	case c.group != nil && c.group.size == 1:
		c.group.cancel(ctx)
	case c.state == staged: // the group may still commit this call's result
		c.group.commit.Leave()
		c.finish(updateError(skiff.ErrUnknownOutcome, contextCause(ctx)))
	default:
		c.finish(updateError(skiff.ErrNotApplied, contextCause(ctx)))
	}
	u.mu.Unlock()
	<-c.done
}

// finish takes the call out of its group and its queue. updater.mu must be held.
func (c *call) finish(err error) {
	if c.group != nil {
		c.group.size--
	}
	c.queue.Remove(c.element)
	c.element = nil
	c.err = err
	close(c.done)
}

// updateAlone applies modify in a transaction of its own. If the key still has the value of the
// last run in the group, the first attempt uses that result: a slow function need not run twice.
func (u *updater) updateAlone(
	ctx context.Context, key []byte, modify modifier, lastRun *reply,
) (applied bool, err error) {
	var modifyErr error
	err = u.db.Update(ctx, func(tx *skiff.Tx) error {
		current, err := readRow(tx, key)
		if err != nil {
			return err
		}

		run := lastRun
		lastRun = nil
		if run == nil || run.input.value != current.value || run.input.found != current.found {
			run = modify.run(current)
		}
		modifyErr = run.err
		if modifyErr != nil {
			return modifyErr
		}

		next, err := run.output.checked(tx, key, current)
		if err != nil {
			return err
		}
		return u.writeRow(tx, key, next)
	})
	return modifyErr == nil && isCommitted(err), err
}

// writeRow stores s under key, or deletes the key if s is absent.
func (u *updater) writeRow(tx *skiff.Tx, key []byte, s rowState) error {
	if !s.found {
		return tx.Delete(key)
	}
	return putCheckedRow(tx, u.db, encodedRow{key, []byte(s.value), s.deadline, s.declared})
}

// readRow returns the state of key. A missing key is not an error.
func readRow(tx *skiff.Tx, key []byte) (rowState, error) {
	value, err := tx.Get(key)
	switch {
	case err == skiff.ErrNotFound:
		return rowState{}, nil
	case err != nil:
		return rowState{}, failedRead(err)
	}
	return rowState{value: string(value), found: true}, nil
}
