package keyqueue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestTurnsAreFair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queues
		var mu sync.Mutex
		var order []string
		begun := time.Now()
		take := func(ctx context.Context, place uint64, name string, work time.Duration) {
			go func() {
				id, err := q.Take(ctx, place)
				switch {
				case err != nil:
					name += " gave up"
				case Contended(id):
					name += ", in a crowd,"
				}
				mu.Lock()
				order = append(order, fmt.Sprint(name, " at ", time.Since(begun).Milliseconds()))
				mu.Unlock()
				time.Sleep(work)
				q.End(id)
			}()
			synctest.Wait()
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		take(t.Context(), 1, "first", 100*time.Millisecond)
		take(ctx, 1, "second", 0)
		take(t.Context(), 1, "third", time.Hour) // its lock expires after Limit
		take(t.Context(), 2, "elsewhere", 0)
		take(t.Context(), 1, "fourth", 0)
		synctest.Sleep(2 * time.Hour)

		want := []string{"first at 0", "elsewhere at 0", "second gave up at 10", "third, in a crowd, at 100", "fourth, in a crowd, at 600"}
		if !slices.Equal(order, want) {
			t.Errorf("got %q, want %q", order, want)
		}
		if len(q.tickets)+len(q.byHash) != 0 {
			t.Errorf("leaked tickets %v and queues %v", q.tickets, q.byHash)
		}
	})
}

// Waiters that give up while another caller holds the lock leave nothing in the queue.
func TestCancelledWaiterLeavesQueue(t *testing.T) {
	var q Queues
	for range 1000 {
		w, err := q.enqueue(1)
		require.NoError(t, err)
		if w.id > 3 { // the first ticket stays
			q.End(w.id)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if n := q.byHash[1].Len(); n != 1 {
		t.Errorf("got queue length %d, want 1", n)
	}
}

func TestQueueIsBounded(t *testing.T) {
	var q Queues
	for range MaxWaiting {
		if _, err := q.enqueue(1); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := q.enqueue(2); !errors.Is(err, ErrFull) {
		t.Errorf("beyond the limit: got %v, want ErrFull", err)
	}
	for id := range q.lastID + 2 {
		q.End(id)
	}
	if len(q.tickets)+len(q.byHash) != 0 {
		t.Errorf("leaked %d tickets and %d queues", len(q.tickets), len(q.byHash))
	}
}

// Callers that give up leave the queue, also while others wait before and after them.
func TestCancelledWaiterBehindOthersLeavesQueue(t *testing.T) {
	var q Queues
	for range 2 {
		if _, err := q.enqueue(1); err != nil {
			t.Fatal(err)
		}
	}
	for range 1000 {
		gone, err := q.enqueue(1)
		require.NoError(t, err)
		q.End(gone.id)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if n := q.byHash[1].Len(); n != 2 {
		t.Errorf("%d are in the queue, want 2", n)
	}
}
