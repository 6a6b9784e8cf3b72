package data_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/storage"
)

// If the leader has stopped, a node that forwarded a request to it returns ErrNoLeader. It must not
// return errors such as ErrNotRunning, which would describe the forwarding node.
func TestStoppedLeaderGivesErrNoLeader(t *testing.T) {
	for _, end := range []error{skiff.ErrNotRunning, skiff.ErrFailed, skiff.ErrNodeRemoved, skiff.ErrNodeReplaced} {
		for _, answer := range []error{errs.WithCause(skiff.ErrNotApplied, end), end} {
			err := protocol.RemoteStopped(skiff.ErrNoLeader, "leader", protocol.DecodeError(protocol.EncodeError(answer)))
			if protocol.HasStopped(err) || !errors.Is(err, skiff.ErrNoLeader) ||
				errors.Is(err, skiff.ErrNotApplied) != errors.Is(answer, skiff.ErrNotApplied) {
				t.Errorf("after %v: got %v, want ErrNoLeader, no sign of a stopped node, and the answer's outcome",
					answer, err)
			}
		}
	}

	third := fmt.Errorf("%w: who is to join: %w", skiff.ErrUnreachable, skiff.ErrNotRunning)
	for _, err := range []error{skiff.ErrConflict, third} {
		if got := protocol.RemoteStopped(skiff.ErrNoLeader, "leader", err); got != err {
			t.Errorf("%v became %v, want no change", err, got)
		}
	}
}

// If a failed node has closed its state, a client gets ErrFailed, and not the ErrClosed of a closed
// handle.
func TestFailedNodeGivesErrFailedToClients(t *testing.T) {
	err := protocol.DecodeError(protocol.EncodeError(fmt.Errorf("%w: write state: %w", skiff.ErrFailed, leveldb.ErrClosed)))
	if !protocol.HasStopped(err) || protocol.IsLevelDB(err) {
		t.Errorf("got %v, want the error of a stopped node, not one of goleveldb", err)
	}
}

// A failed read of the disk is ErrReadFailed, so that a client switches to another node.
func TestKindOfFailedRead(t *testing.T) {
	failed := &fs.PathError{Op: "read", Path: "000001.ldb", Err: syscall.EIO}
	kinds := []error{skiff.ErrReadFailed, skiff.ErrCorrupt, skiff.ErrNotRunning, leveldb.ErrNotFound, context.Canceled}
	for _, test := range []struct{ err, kind error }{
		{failed, skiff.ErrReadFailed},
		{storage.ErrCorrupt, skiff.ErrCorrupt},
		{leveldb.ErrClosed, skiff.ErrNotRunning},
		{leveldb.ErrNotFound, leveldb.ErrNotFound},
		{context.Canceled, context.Canceled},
	} {
		err := database.ReadError(test.err)
		for _, kind := range kinds {
			if errors.Is(err, kind) != (kind == test.kind) {
				t.Errorf("%v becomes %v: errors.Is with %v is %t, want %t",
					test.err, err, kind, kind != test.kind, kind == test.kind)
			}
		}

		if got, want := protocol.RetryElsewhere(protocol.EncodeError(err)),
			test.kind == skiff.ErrReadFailed || test.kind == skiff.ErrNotRunning; got != want {
			t.Errorf("after %v, RetryElsewhere is %t, want %t", err, got, want)
		}
	}

	if err := database.ReadError(failed); !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want EIO as its cause", err)
	}
	if err := database.ReadError(nil); err != nil {
		t.Error(err)
	}
}
