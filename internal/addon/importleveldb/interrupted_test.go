package importleveldb_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// interrupted runs a load, and cancels it after the given number of commits. It reports whether the
// load completed first.
func interrupted(t *testing.T, db *skiff.DB, dir string, commits int) (importleveldb.Progress, bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	begun := make(chan struct{})
	watching.Go(func() {
		defer cancel()
		seen := -1 // the first commit has no changes
		for _, err := range db.Watch(ctx, nil, skiff.ProgressEvery(0)) {
			if seen++; seen == 0 {
				close(begun)
			}
			if err != nil || seen >= commits {
				return
			}
		}
	})
	<-begun

	p, err := importleveldb.Load(ctx, db, dir, importleveldb.Options{Name: "users"})
	cancel()
	watching.Wait()
	if err != nil && !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return p, err == nil
}

// A load is interrupted repeatedly, and the source changes occasionally. At the end, no key is
// missing, and the load's record has been deleted.
func TestInterruptedLoad(t *testing.T) {
	testmode.OnlyFull(t)
	var resumed atomic.Int64
	t.Cleanup(func() {
		if resumed.Load() == 0 {
			t.Error("no run resumed an interrupted load")
		}
	})

	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 1))
				want := map[string]string{}
				change := func(db *leveldb.DB) {
					some := map[string]string{}
					for range 400 {
						some[fmt.Sprintf("%x", r.Uint32()>>r.IntN(32))] = string(make([]byte, r.IntN(1000)))
					}
					put(t, db, some)
					maps.Copy(want, some)
				}
				dir := directory(t, nil, change)
				c := skifftest.New(t, 1, skifftest.WithSeed(seed))

				changed := false // the source has changed, and no run has reported that yet
				for runs := 1; ; runs++ {
					p, complete := interrupted(t, c.Client(), dir, 1+r.IntN(30))
					if p.Changed && !changed {
						t.Errorf("run %d reports a change of the directory, and there was none", runs)
					}
					changed = changed && !p.Changed
					if p.Resumed {
						resumed.Add(1)
					}

					if complete {
						if p.Keys != int64(len(want)) {
							t.Errorf("%d keys are reported, want %d", p.Keys, len(want))
						}
						break
					}

					if runs < 10 && r.IntN(4) == 0 {
						changed = true
						db, err := leveldb.OpenFile(dir, nil)
						require.NoError(t, err)
						change(db)
						require.NoError(t, db.Close())
					}
				}

				wantPairs(t, c.Client(), want)
				if left := pairs(t, c.Client().Extension("load").NewIterator(nil, nil)); len(left) > 0 {
					t.Errorf("the cluster still has %q, want no records of the load", slices.Collect(maps.Keys(left)))
				}
			})
		})
	}
}

// Of several concurrent loads with the same name, at least one completes, and the rest fail with
// ErrConflict. No key is missing.
func TestTwoLoads(t *testing.T) {
	bubble(t, func(t *testing.T) {
		want := map[string]string{}
		for i := range 500 {
			want[fmt.Sprint(i)] = string(make([]byte, 500))
		}
		dir := directory(t, nil, func(db *leveldb.DB) { put(t, db, want) })
		db := skifftest.New(t, 1).Client()

		results := make([]error, 4)
		var running sync.WaitGroup
		for i := range results {
			running.Go(func() { _, results[i] = importleveldb.Load(t.Context(), db, dir, importleveldb.Options{}) })
		}
		running.Wait()

		complete := 0
		for _, err := range results {
			if err == nil {
				complete++
			} else if !errors.Is(err, skiff.ErrConflict) {
				t.Error(err)
			}
		}
		if complete == 0 {
			t.Error("no load is complete")
		}
		wantPairs(t, db, want)
	})
}

// If the directory has changed since an interrupted load, the next load starts over and reports
// Changed.
func TestChangedDirectory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		dir := directory(t, nil, func(db *leveldb.DB) { put(t, db, map[string]string{"a": "1", "b": "2"}) })
		db := skifftest.New(t, 1).Client()
		ctx, cancel := context.WithCancel(t.Context())
		if _, err := importleveldb.Load(ctx, db, dir, importleveldb.Options{
			Progress: func(importleveldb.Progress) { cancel() },
		}); !errors.Is(err, context.Canceled) {
			t.Errorf("the interrupted load: got %v, want context.Canceled", err)
		}
		source, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		put(t, source, map[string]string{"a": "3"})
		require.NoError(t, source.Close())
		p, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
		if err != nil || !p.Changed || p.Resumed {
			t.Errorf("the result is %+v, %v, want Changed, and not Resumed", p, err)
		}
		wantPairs(t, db, map[string]string{"a": "3", "b": "2"})
	})
}
