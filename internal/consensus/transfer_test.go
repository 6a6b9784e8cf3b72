package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// raft drops a request to campaign if a heartbeat arrives at the same moment. So the leader repeats
// the request. An error in reply to the repetition is not a refusal, because the voter may already
// be a candidate.
func TestLostRequestToCampaign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		ctx, cancel := context.WithTimeout(t.Context(), r.config.ElectionTimeout)
		defer cancel()
		begun, asked := time.Now(), 0
		err := r.awaitElection(ctx, r.CurrentTerm(), func(context.Context) <-chan error {
			answer := make(chan error, 1)
			if asked++; asked == 1 {
				answer <- nil
			} else {
				answer <- ErrOtherTerm
			}
			return answer
		})
		if asked < 3 || !errors.Is(err, context.DeadlineExceeded) || time.Since(begun) < r.config.ElectionTimeout {
			t.Errorf("asked %d times in %v: %v", asked, time.Since(begun), err)
		}
	})
}
