package dedup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestConcurrentCopies(t *testing.T) {
	for name, test := range map[string]struct {
		id       ID
		failures int   // how many attempts fail first
		want     []int // for each copy, the attempt whose result it gets; 0 for an error
	}{
		"share one result":             {id: 7, want: []int{1, 1, 1}},
		"try again after an error":     {id: 7, failures: 1, want: []int{0, 2, 2}},
		"each run, if they have no ID": {id: 0, want: []int{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var table Table[int]
				var copies sync.WaitGroup
				attempts := 0
				attempt := func() (int, error) {
					attempts++
					n := attempts
					time.Sleep(time.Second)
					if n <= test.failures {
						return 0, errors.New("no leader")
					}
					return n, nil
				}

				got := make([]int, 3)
				for i := range got {
					copies.Go(func() { got[i], _ = table.Do(t.Context(), test.id, attempt) })
					synctest.Wait()
				}
				copies.Wait()

				if !slices.Equal(got, test.want) || len(table.running) > 0 {
					t.Errorf("got %v with %d calls running, want %v with none", got, len(table.running), test.want)
				}
			})
		})
	}
}

func TestOnlyACopyWaitsAndOnlyUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table[int]
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		succeed := func() (int, error) { return 1, nil }
		_, err := table.Do(t.Context(), 1, func() (int, error) {
			if _, err := table.Do(ctx, 2, succeed); err != nil {
				t.Errorf("another call: %v", err)
			}
			return table.Do(ctx, 1, succeed)
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a copy of a running call: got %v, want a timeout", err)
		}
	})
}

func TestTableKeepsOnlyTheLatestCalls(t *testing.T) {
	var table Table[ID]
	for id := ID(1); id < 4*capacity; id++ {
		table.Finish(id, id)
		oldest := id - min(id, capacity) + 1
		if got, _ := table.Result(oldest); got != oldest {
			t.Fatalf("after %d calls, call %d has the result %d, want %d", id, oldest, got, oldest)
		}
	}
	if size := len(table.newer) + len(table.older); size > 2*capacity {
		t.Errorf("the table has %d results, want at most %d", size, 2*capacity)
	}
}
