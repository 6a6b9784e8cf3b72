//go:build !unix

package cli

import (
	"context"
	"io"
)

// openStdin returns a reader whose reads fail once ctx is done.
func openStdin(ctx context.Context, stdin io.Reader) io.Reader {
	return backgroundReader{ctx, stdin}
}
