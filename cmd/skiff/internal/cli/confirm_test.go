package cli

import (
	"context"
	"errors"
	"io"
	"testing"
)

// A signal interrupts the confirmation prompt.
func TestConfirmIsCanceledByContext(t *testing.T) {
	in, out := io.Pipe()
	defer out.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Confirm(ctx, &Env{Stdin: in, Stderr: io.Discard}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}
