package link_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// Both clusters write and delete the same few keys while the link runs, is interrupted, and finds
// gaps.
func TestConvergenceAcrossGaps(t *testing.T) {
	testmode.OnlyDeep(t)
	t.Parallel()
	for name, group := range map[string]func([]byte) []byte{
		"keys":   nil,
		"groups": func(key []byte) []byte { return key[:2] },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a, b := withShortHistory(t), withShortHistory(t)
				dbs, r := []*skiff.DB{a.Client(), b.Client()}, rand.New(rand.NewPCG(a.Seed(), 0))
				b.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond, Jitter: 50 * time.Millisecond})
				o := link.Options{Prefix: []byte("k"), Group: group, Accept: true}

				write := func(n int) {
					for range n {
						db, key := dbs[r.IntN(2)], fmt.Sprint("k", r.IntN(4), r.IntN(2))
						if r.IntN(2) == 0 {
							require.NoError(t, db.Delete([]byte(key), nil))
						} else {
							put(t, db, key, fmt.Sprint(r.Int()))
						}
					}
				}

				for round := 0; round < 100 && !t.Failed(); round++ {
					write(r.IntN(40))
					loseHistory(t, [][]*skiff.DB{nil, dbs[:1], dbs[1:], dbs}[r.IntN(4)]...)

					run, stop := context.WithTimeout(t.Context(), time.Duration(r.IntN(6000))*time.Millisecond)
					var running sync.WaitGroup
					running.Go(func() {
						err := link.Run(run, dbs[0], dbs[1], o)
						if run.Err() == nil {
							t.Error(err)
						}
					})
					for range r.IntN(10) {
						time.Sleep(time.Duration(r.IntN(800)) * time.Millisecond)
						write(1)
					}
					running.Wait()
					stop()

					require.NoError(t, link.Sync(t.Context(), dbs[0], dbs[1], o))
					x, y := contentOf(t, dbs[0]), contentOf(t, dbs[1])
					delete(x, "other")
					delete(y, "other")
					if !maps.Equal(x, y) {
						t.Errorf("after round %d the clusters have %q and %q", round, x, y)
					}
				}
			})
		})
	}
}
