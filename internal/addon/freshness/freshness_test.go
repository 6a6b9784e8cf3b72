package freshness_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/freshness"
	"github.com/skiffdb/skiff/skifftest"
)

// The commits arrive 1, 2, 3, … seconds after the start of the loop.
func TestDateNotifications(t *testing.T) {
	const none = -1
	notification := skiff.Commit{}
	stale := skiff.Commit{Stale: true}
	change := skiff.Commit{Changes: make([]skiff.Change, 1)}
	emptyChunk := skiff.Commit{Copy: true}

	for _, tc := range []struct {
		name    string
		commits []skiff.Commit
		want    int // the time of the last commit, in seconds after the start
	}{
		{name: "repeated cursor", commits: []skiff.Commit{notification}, want: none},
		{name: "idle", commits: []skiff.Commit{notification, notification, notification}, want: 2},
		{name: "behind a backlog", commits: []skiff.Commit{notification, change, change, notification}, want: 1},
		{name: "stale", commits: []skiff.Commit{notification, stale}, want: none},
		{name: "after a stale one", commits: []skiff.Commit{notification, stale, notification}, want: 2},
		{name: "chunk", commits: []skiff.Commit{notification, emptyChunk}, want: none},
		{name: "end of the first snapshot", commits: []skiff.Commit{emptyChunk, notification}, want: 0},
		{name: "end of a later snapshot", commits: []skiff.Commit{notification, emptyChunk, notification}, want: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				watch := func(yield func(skiff.Commit, error) bool) {
					for _, commit := range tc.commits {
						time.Sleep(time.Second)
						yield(commit, nil)
					}
				}

				start, got := time.Now(), none
				for commit := range freshness.DateNotifications(watch) {
					if got = none; !commit.Time.IsZero() {
						got = int(commit.Time.Sub(start) / time.Second)
					}
				}
				if got != tc.want {
					t.Errorf("got the time %d, want %d", got, tc.want)
				}
			})
		})
	}
}

// A notification covers all writes before its time, with slow links and failing nodes.
func TestNoEarlierWriteIsMissing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()

		var acknowledged sync.Map // times by version
		writer := c.DB(0)
		running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				if version, err := writer.PutIfAbsent(ctx, fmt.Append(nil, n), make([]byte, 5000)); err == nil {
					acknowledged.Store(version, time.Now())
				}
				time.Sleep(100 * time.Millisecond)
			}
		})

		running.Go(func() {
			var current time.Time
			commits := c.Client().Watch(ctx, nil, skiff.ProgressEvery(freshness.Interval))
			for commit := range freshness.DateNotifications(commits) {
				if len(commit.Changes) == 0 {
					current = commit.Time
				} else if at, known := acknowledged.Load(commit.Version); known && at.(time.Time).Before(current) {
					t.Errorf("a write from %v follows a notification for %v", at, current)
				}
			}
		})

		rnd := rand.New(rand.NewPCG(c.Seed(), 0))
		for range 5 {
			for _, i := range c.Members() {
				c.SetLink(i, skifftest.Client, skifftest.Link{
					Delay:     time.Duration(rnd.IntN(700)) * time.Millisecond,
					Bandwidth: 20_000 + rnd.IntN(100_000),
				})
			}
			time.Sleep(4 * time.Second)

			victim := 1 + rnd.IntN(2) // not the writer's node
			c.Kill(victim)
			time.Sleep(time.Second)
			c.Restart(victim)
		}
	})
}
