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

		if asked < 3 {
			t.Errorf("the voter was asked %d times, want at least 3", asked)
		}
		if took := time.Since(begun); !errors.Is(err, context.DeadlineExceeded) || took < r.config.ElectionTimeout {
			t.Errorf("got %v after %v, want DeadlineExceeded after at least %v", err, took, r.config.ElectionTimeout)
		}
	})
}
