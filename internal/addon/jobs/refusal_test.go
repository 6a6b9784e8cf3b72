package jobs

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A refused job never runs. Its reason is logged once, and stored repeatedly.
func TestWithRefusal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		reason, stored := errors.New("not trusted"), 0

		r := (&fakeCluster{leads: true, jobs: map[string]string{"a": "1"}}).runner()
		r.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.Run = func(context.Context, string) error {
			t.Error("the job runs, want it refused")
			return nil
		}
		r.Failed = func(_ context.Context, _ string, err error) {
			if errors.Is(err, reason) {
				stored++
			}
		}

		ctx, cancel := context.WithTimeout(t.Context(), 2*retryInterval+time.Second)
		defer cancel()
		_ = r.Serve(WithRefusal(ctx, reason)) // until the timeout

		if stored != 3 {
			t.Errorf("the reason was stored %d times, want 3", stored)
		}
		if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, reason.Error()) {
			t.Errorf("got the log %q, want one line with the reason", got)
		}
	})
}
