package server

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A reply that did not fit is built again, and is charged with its new size.
func TestValueChangesWhileReadWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const all = 36 << 20 // more than the budget
		r := newMemory(16<<20, 16<<20, 9<<20)
		mine, other := r.newQuota(), r.newQuota()
		require.NoError(t, other.replies.Acquire(t.Context(), all))

		for _, size := range []int{1 << 20, 2 << 20, 3 << 20, 100} {
			done := make(chan int)
			sizes := []int{2 << 20, size}
			go func() {
				reply, err := mine.read(t.Context(), func() ([]byte, error) {
					defer func() { sizes = sizes[1:] }()
					return make([]byte, sizes[0]), nil
				})
				require.NoError(t, err)
				done <- len(reply)
			}()
			synctest.Wait()
			if len(sizes) != 1 {
				t.Fatalf("the value was read %d times, want 1 read that waits for memory", 2-len(sizes))
			}

			other.sent(all)
			if got := <-done; got != size {
				t.Errorf("%d bytes come, want %d", got, size)
			}

			mine.sent(size)
			if usage := r.usage(); usage != 0 {
				t.Errorf("%d bytes are counted after %d, want 0", usage, size)
			}

			require.NoError(t, other.replies.Acquire(t.Context(), all))
		}
	})
}

// The clients of one node leave half of a shared budget to the clients of other nodes.
func TestSharedMemory(t *testing.T) {
	const all = 64 << 20
	shared := NewShared(all)
	greedy, other := New(Node{Shared: shared}), New(Node{Shared: shared})
	for range 100 {
		for q := greedy.memory.newQuota(); q.requests.TryAcquire(1 << 20); {
		}
	}
	if usage := greedy.MemoryUsage(); usage == 0 || usage > all/4 { // half of the node's part is for replies
		t.Errorf("the greedy ones hold %d MiB of %d, want more than 0 bytes, and at most a quarter", usage>>20, all>>20)
	}
	if !other.memory.newQuota().requests.TryAcquire(1 << 20) {
		t.Error("there is nothing left for the others")
	}
}
