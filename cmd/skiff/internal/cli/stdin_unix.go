//go:build unix

package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// openStdin returns a reader whose reads fail once ctx is done. For a file or a terminal it leaves
// no read pending, which would take keys from the next line of "skiff shell".
func openStdin(ctx context.Context, stdin io.Reader) io.Reader {
	f, isFile := stdin.(*os.File)
	if !isFile || f.Fd() >= unix.FD_SETSIZE {
		return backgroundReader{ctx, stdin}
	}
	return waitingReader{ctx, f}
}

// waitingReader reads a file only when it has input. A read deadline would need O_NONBLOCK, which
// also affects the other processes that share the terminal.
type waitingReader struct {
	ctx  context.Context
	file *os.File
}

// cancelCheckInterval bounds the delay between Ctrl-C and the end of a read.
const cancelCheckInterval = 50 * time.Millisecond

func (r waitingReader) Read(p []byte) (int, error) {
	fd := int(r.file.Fd())
	for {
		var files unix.FdSet
		files.Set(fd)
		timeout := unix.NsecToTimeval(cancelCheckInterval.Nanoseconds())
		ready, err := unix.Select(fd+1, &files, nil, nil, &timeout) // poll of macOS does not support devices

		switch {
		case r.ctx.Err() != nil:
			return 0, context.Cause(r.ctx)
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return 0, os.NewSyscallError("select", err)
		case ready > 0:
			return r.file.Read(p)
		}
	}
}
