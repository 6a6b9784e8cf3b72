// Package dedup deduplicates the calls that change state without a writer's session.
//
// Idempotence is not enough for them. A caller that gets no reply sends its call again, and the
// first copy can still arrive, even after the caller's next call: Leave, Join, and then the late
// copy of Leave. So all copies of a call carry one ID, and the node that executes the call remembers
// that ID in memory.
package dedup

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// ID identifies a call. Zero means none.
type ID uint64

// NewID returns an unguessable ID for a call with the given arguments.
//
// Clones of a process that were resumed from one memory snapshot may draw the same random numbers.
// So the ID also depends on the time and on the arguments.
func NewID(arguments ...[]byte) ID {
	h := sha256.New()
	fmt.Fprintln(h, rand.Text(), time.Now().UnixNano())
	for _, b := range arguments {
		h.Write(b)
	}
	return max(ID(binary.BigEndian.Uint64(h.Sum(nil))), 1)
}

// capacity is the number of finished calls that a Table remembers at least. It covers a copy that is
// a minute late, at 1,000 calls a second. A full table has twice as many, in about 5 MB.
const capacity = 1 << 16

// Table holds the results of the latest calls. The zero value is empty. It is safe for concurrent
// use.
type Table[Result any] struct {
	mu           sync.Mutex
	running      map[ID]chan struct{} // closed when the attempt returns
	newer, older map[ID]Result        // when newer is full, it replaces older
}

// Do returns the result of a call, and runs attempt unless the call has finished. Copies of one call
// run one at a time. An error of attempt is not remembered, so the next copy tries again. Do fails
// with ctx's error if ctx is done while another copy runs.
func (t *Table[Result]) Do(ctx context.Context, id ID, attempt func() (Result, error)) (result Result, err error) {
	if id == 0 {
		return attempt()
	}
	if err := t.lockCall(ctx, id); err != nil {
		return result, err
	}
	defer t.unlockCall(id)
	if result, finished := t.Result(id); finished {
		return result, nil
	}
	result, err = attempt()
	if err == nil {
		t.Finish(id, result)
	}
	return result, err
}

// Result returns the result of a call that has finished.
func (t *Table[Result]) Result(id ID) (result Result, finished bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	result, finished = t.newer[id]
	if !finished {
		result, finished = t.older[id]
	}
	return result, finished
}

// Finish records the result of a call.
func (t *Table[Result]) Finish(id ID, result Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.newer == nil || len(t.newer) == capacity {
		t.older = t.newer
		t.newer = map[ID]Result{}
	}
	t.newer[id] = result
}

// lockCall waits until no other copy of a call runs.
func (t *Table[Result]) lockCall(ctx context.Context, id ID) error {
	for {
		unlocked, acquired := t.tryLockCall(id)
		if acquired {
			return nil
		}
		select {
		case <-unlocked:
		case <-ctx.Done():
			return errs.ContextError(ctx)
		}
	}
}

func (t *Table[Result]) tryLockCall(id ID) (unlocked <-chan struct{}, acquired bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other := t.running[id]; other != nil {
		return other, false
	}
	if t.running == nil {
		t.running = map[ID]chan struct{}{}
	}
	t.running[id] = make(chan struct{})
	return nil, true
}

func (t *Table[Result]) unlockCall(id ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.running[id])
	delete(t.running, id)
}
