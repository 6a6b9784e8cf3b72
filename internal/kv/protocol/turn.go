package protocol

import (
	"context"
	"encoding/binary"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Transactions that conflict on the same key, or on the first key of the same range, retry one at a
// time, in a per-key queue at the leader. A transaction at the head of the queue has the turn.
// Turns are advisory, see internal/kv/txn/keyqueue: a transaction that gets no turn retries without
// one.

// TurnCalls is a semaphore for the requests of a node or client that wait for a turn, so that they
// cannot block its other requests. Further requests wait in FIFO order.
type TurnCalls chan struct{}

// The number of requests that may wait for a turn: sent by one node or client, and served for one
// client connection.
const (
	MaxTurnCalls     = 256
	MaxTurnCallsEach = MaxTurnCalls / 8
)

// Take acquires a slot, calls wait, and releases the slot.
func (c TurnCalls) Take(ctx context.Context, wait func() (id uint64, err error)) (id uint64, err error) {
	select {
	case c <- struct{}{}:
		defer func() { <-c }()
	case <-ctx.Done():
		return 0, errs.ContextError(ctx)
	}
	return wait()
}

// EncodeTurn encodes the id of a turn.
func EncodeTurn(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

// DecodeTurn returns the id in a reply to MethodTakeTurn, or in a request of MethodEndTurn.
func DecodeTurn(reply []byte, err error) (id uint64, _ error) {
	if err == nil && len(reply) != 8 {
		err = ErrMalformed
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(reply), nil
}
