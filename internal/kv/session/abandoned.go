package session

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Abandoned is a queue of the writes whose callers have got ErrUnknownOutcome, and which the state
// machine has not fenced yet; see [command.Order]. Each later command carries them, so no write has
// to wait for an earlier one. All writers of a node or client share one queue, because a caller's
// next write may use another writer. It is safe for concurrent use, and its zero value is empty.
//
// Only a write that was sent gets here, and none is sent while more than [command.MaxAbandoned]
// earlier ones are queued. So the queue exceeds that limit only by the writes that were in flight.
type Abandoned struct {
	mu      sync.Mutex
	writes  []abandonedWrite
	removed uint64 // how many writes have left the queue, and thus the position of writes[0]
}

type abandonedWrite struct {
	session, seq uint64
	proof        command.Proof // see [command.Abandoned]
}

func (a *Abandoned) add(w abandonedWrite) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writes = append(a.writes, w)
}

// end returns the position after the newest write, or 0 if the queue is empty.
func (a *Abandoned) end() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.writes) == 0 {
		return 0
	}
	return a.removed + uint64(len(a.writes))
}

// oldest returns as many of the writes before the position end as fit into a command, and the
// position after them.
func (a *Abandoned) oldest(end uint64) (writes []abandonedWrite, next uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if end <= a.removed {
		return nil, end
	}
	count := min(end-a.removed, command.MaxAbandoned)
	return slices.Clone(a.writes[:count]), a.removed + count
}

// remove removes the writes before the position end.
func (a *Abandoned) remove(end uint64) {
	if end == 0 { // an ordinary command, which should not take the lock
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if end <= a.removed {
		return
	}
	a.writes = slices.Clone(a.writes[end-a.removed:]) // frees the memory of an outage
	a.removed = end
}

// bySession groups writes by their session and proof, and merges consecutive numbers.
func bySession(writes []abandonedWrite) (list []command.Abandoned) {
	slices.SortFunc(writes, func(a, b abandonedWrite) int {
		return cmp.Or(
			cmp.Compare(a.session, b.session),
			slices.Compare(a.proof[:], b.proof[:]),
			cmp.Compare(a.seq, b.seq))
	})

	for _, w := range slices.Compact(writes) { // a retry can be abandoned more than once
		if n := len(list); n == 0 || list[n-1].Session != w.session || list[n-1].Proof != w.proof {
			list = append(list, command.Abandoned{Session: w.session, Proof: w.proof})
		}

		last := &list[len(list)-1]
		if n := len(last.Writes); n > 0 && last.Writes[n-1].End() == w.seq {
			last.Writes[n-1].Count++
		} else {
			last.Writes = append(last.Writes, command.Span{First: w.seq, Count: 1})
		}
	}
	return list
}

// fences is what one command carries of the Abandoned queue.
type fences struct {
	list []command.Abandoned
	end  uint64 // for Abandoned.remove, once the state machine has answered the command
}

// addTo returns cmd with the list, if there is any.
func (f fences) addTo(cmd []byte) []byte {
	if len(f.list) == 0 {
		return cmd
	}
	return command.WithOrder(cmd, command.Order{Abandoned: f.list})
}

// pendingFences returns what a command must carry to follow all writes that were abandoned so far.
// If they are too many for one command, it first fences the older ones by commands of their own.
func (w *Writer) pendingFences(ctx context.Context) (fences, error) {
	queue := w.config.Abandoned
	end := queue.end()
	if end == 0 {
		return fences{}, nil
	}

	for {
		writes, next := queue.oldest(end)
		f := fences{list: bySession(writes), end: next}
		if next == end {
			return f, nil
		}

		noWrites := command.EncodeWrites(0 /* no session */, command.Proof{}, 0, 0, nil, nil)
		if _, err := w.config.Send(ctx, f.addTo(noWrites)); err != nil {
			return fences{}, err
		}
		queue.remove(next)
	}
}
