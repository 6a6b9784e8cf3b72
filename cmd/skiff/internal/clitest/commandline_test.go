package clitest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Timeout bounds an operation, not the test that has finished it.
func TestUnusedContextMayExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.NoError(t, clitest.Bounded(t).Err())
		time.Sleep(2 * clitest.Timeout)
	})
}

// A cleanup may wait for a goroutine that uses the context.
func TestBoundedIsCanceledBeforeCleanups(t *testing.T) {
	ctx := clitest.Bounded(t)
	t.Cleanup(func() {
		<-ctx.Done()
		if err := ctx.Err(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}
