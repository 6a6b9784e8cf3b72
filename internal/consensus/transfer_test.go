package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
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

// A transfer waits for a barrier or configuration change that began before it. If raft appended
// that entry after the request to campaign, the target would lack it, and lose the election.
func TestTransferWaitsForEntryInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		commitLatency := r.TransferTimeout() / 8 // half of the longest wait
		committed := make(chan error, 1)
		go func() {
			committed <- r.unlessTransferring(func() error {
				time.Sleep(commitLatency)
				return nil
			})
		}()
		synctest.Wait()

		begun := time.Now()
		r.awaitProposals(t.Context())
		waited := time.Since(begun)

		require.NoError(t, <-committed)
		if waited != commitLatency {
			t.Errorf("the transfer waited for %v, want %v, until the entry is committed", waited, commitLatency)
		}
	})
}
