package session

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func sharedPut(s *Shared, key, value string) *Write {
	write := NewWrite(ops(putOp(key, value)))
	write.Shared = s
	return write
}

// Under any faults, a shared write is not applied after the next write of a caller that has left it.
// The callers that stay learn its true result.
func TestSharedWriteOvertakesNothing(t *testing.T) {
	results := map[string]int{}
	for seed := range uint64(20) {
		m := orderedMachine(t)
		bubble(t, func(t *testing.T) {
			c := newChaos(t, m, seed)
			w := startWriter(t, c)
			r := rand.New(rand.NewPCG(seed, 2))

			var sharedErrs, nextErrs [40]error
			var staying sync.WaitGroup
			for i := range sharedErrs {
				var shared Shared
				staying.Go(func() {
					_, sharedErrs[i] = w.Write(t.Context(), sharedPut(&shared, fmt.Sprint("shared", i), ""))
				})

				time.Sleep(time.Duration(r.IntN(300)) * time.Millisecond)
				shared.Leave()
				_, nextErrs[i] = w.Write(t.Context(), NewWrite(ops(putOp(fmt.Sprint("next", i), ""))))
			}
			staying.Wait()

			c.mu.Lock()
			defer c.mu.Unlock()
			c.deliver(len(c.late))
			for i, err := range sharedErrs {
				shared, next := c.version[fmt.Sprint("shared", i)], c.version[fmt.Sprint("next", i)]
				switch {
				case nextErrs[i] == nil && shared > next:
					t.Errorf("seed %d: shared write %d has version %d, and the next write %d", seed, i, shared, next)
				case err == nil && shared == 0, errors.Is(err, errs.ErrNotApplied) && shared != 0:
					t.Errorf("seed %d: shared write %d has returned %v, and has version %d", seed, i, err, shared)
				case err == nil:
					results["applied"]++
				case errors.Is(err, ErrCallerLeft):
					results["left"]++
				}
			}
		})
	}

	if results["applied"] == 0 || results["left"] == 0 {
		t.Errorf("the results are %v, want both kinds", results)
	}
}

func TestSharedWriteIsRefusedUntilReset(t *testing.T) {
	withDelayer(t, func(d *delayer, w *Writer) {
		var shared Shared
		shared.Leave()
		_, err := w.Write(d.t.Context(), sharedPut(&shared, "other", ""))
		if !errors.Is(err, errs.ErrNotApplied) || !errors.Is(err, ErrCallerLeft) {
			d.t.Errorf("got %v, want ErrNotApplied and ErrCallerLeft", err)
		}

		shared.Reset()
		_, err = w.Write(d.t.Context(), sharedPut(&shared, "k", "again"))
		require.NoError(d.t, err)
		d.wantOnly("again")
	})
}
