package cluster

import (
	"context"
	"errors"
	"testing"
)

// The error of an interrupted measurement names the signal.
func TestInterruptedWorkload(t *testing.T) {
	ctx, interrupt := context.WithCancelCause(t.Context())
	signal := errors.New("interrupt signal received")
	interrupt(signal)
	if err := (&workload{keys: 1}).fill(ctx, nil); !errors.Is(err, signal) {
		t.Errorf("%v, want %v", err, signal)
	}
}
