package node

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// The backoff before a failed node is restarted. It doubles after each attempt.
const (
	minRestartBackoff = time.Second
	maxRestartBackoff = 30 * time.Second
)

// outOfMemoryTimeout is how long a node that is out of memory keeps being restarted, in case other
// processes free memory. After that the process exits: a new process gets a fresh address space, in
// which a large log may fit.
const outOfMemoryTimeout = time.Minute

// errRepairable means that a node has stopped, or was stopped, because its state store is damaged,
// and that its next start can repair the state store from another member.
var errRepairable = errors.New("the state is damaged, and a restart repairs it from another member")

// keepServing runs a node by calling serve, which reports whether the node started. It restarts the
// node with exponential backoff after a failure that may clear: a failed or full disk, a damaged
// state store, or a lack of file descriptors or memory. The backoff is reset once a node has run
// for maxRestartBackoff.
//
// keepServing returns when ctx is done, when serve returns nil or any other error, and when memory
// has been short for outOfMemoryTimeout. It does not retry a node that has never started, so that
// the user sees the error. It prints the cause of each failure, but does not repeat the same cause
// while the node keeps failing to start.
func keepServing(
	ctx context.Context, e *cli.Env, address string, serve func(context.Context) (started bool, err error),
) error {
	var everStarted bool
	var lastReported error
	backoff := minRestartBackoff
	lastHadMemory := time.Now() // start of the current series of out-of-memory failures

	for {
		begun := time.Now()
		started, err := serve(ctx)
		cause := restartableCause(err)
		everStarted = everStarted || started || cause == datadir.ErrGone
		if !everStarted || cause == nil || ctx.Err() != nil {
			return err
		}

		if time.Since(begun) >= maxRestartBackoff { // the node ran for a while: a new series
			backoff = minRestartBackoff
			lastHadMemory = time.Now()
		}

		howLong := "until that is over"
		switch {
		case cause != syscall.ENOMEM:
			lastHadMemory = time.Now()
		case time.Since(lastHadMemory) >= outOfMemoryTimeout:
			return err
		default:
			howLong = "for a minute"
		}
		if cause == datadir.ErrGone {
			howLong = "until it is back at --dir; restart this process to accept an empty directory, or another one"
		}
		if started || cause != lastReported {
			fmt.Fprintf(e.Stderr, "failed %s: %v; trying again %s\n", address, cause, howLong)
			lastReported = cause
		}

		if !syncutil.Sleep(ctx, backoff) {
			return nil // stopped by a signal
		}
		backoff = min(2*backoff, maxRestartBackoff)
	}
}

// restartableCause returns the cause of err if a restart may fix it: a full or broken disk, a
// missing or unreadable data directory, a damaged state store, too many open files, or a lack of
// memory. Otherwise it returns nil.
func restartableCause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && errors.Is(err, errUnreadableDir) {
		return errno // any error, such as EUCLEAN from XFS or ESTALE from NFS
	}
	for _, cause := range []error{
		datadir.ErrGone, errRepairable,
		syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM,
	} {
		if errors.Is(err, cause) {
			return cause
		}
	}
	return nil
}
