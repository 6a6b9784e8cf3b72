package cluster

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
)

// A script can run "join" immediately after starting the node.
func TestJoinWaitsForTheStart(t *testing.T) {
	for _, test := range []struct {
		start time.Duration
		want  error
	}{{time.Second, nil}, {time.Minute, skiff.ErrUnreachable}} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := retryUntilStarted(t.Context(), func() error {
				if time.Since(begin) < test.start {
					return fmt.Errorf("join: %w", skiff.ErrUnreachable)
				}
				return nil
			})
			if !errors.Is(err, test.want) || time.Since(begin) > 2*startTimeout {
				t.Errorf("a start that takes %v: %v after %v, want %v", test.start, err, time.Since(begin), test.want)
			}
		})
	}
}
