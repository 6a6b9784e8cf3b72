package released_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/queue"
)

// The cluster still owns its queue. The ready job runs at once, and three others after leaseTTL.
func checkQueue(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()
	jobs := queue.New[string](db, "jobs/")

	attempts := make(chan string, 10)
	workFor := func(d time.Duration) (got []string) {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		options := queue.Options{Logger: clustertest.Logger()}
		require.NoError(t, jobs.Work(ctx, options, func(_ context.Context, job *queue.Job[string]) error {
			attempts <- fmt.Sprint(job.Value, " ", job.Attempt)
			return nil
		}))

		for range len(attempts) {
			got = append(got, <-attempts)
		}
		slices.Sort(got)
		return got
	}
	wantEqual(t, "attempts before the expiry", workFor(beforeExpiry), []string{"ready 1"})
	wantEqual(t, "attempts after the expiry", workFor(afterExpiry-beforeExpiry),
		[]string{"failed 2", "running 2", "scheduled 1"})

	var deadLetters []string
	for job, err := range jobs.Dead(t.Context()) {
		require.NoError(t, err)
		deadLetters = append(deadLetters, fmt.Sprint(job.Value, " ", job.Attempt, " ", job.Error))
		require.NoError(t, db.Update(t.Context(), job.Done))
	}
	wantEqual(t, "dead letters", deadLetters, []string{"dead 1 dead"})

	stats, err := jobs.Stats(t.Context())
	require.NoError(t, err)
	wantEqual(t, "statistics", stats, queue.Stats{})
}
