package snapshot

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	ldbstorage "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// slowMoves is a root in whose stores each sync of the manifest, and so each move of a table, takes
// a second.
type slowMoves struct{ storage.Root }

func (r slowMoves) Open(name string) (storage.Files, error) {
	files, err := r.Root.Open(name)
	return slowMoveFiles{files}, err
}

type slowMoveFiles struct{ storage.Files }

func (f slowMoveFiles) Create(fd ldbstorage.FileDesc) (ldbstorage.Writer, error) {
	w, err := f.Files.Create(fd)
	if err != nil || fd.Type != ldbstorage.TypeManifest {
		return w, err
	}
	return slowManifest{w}, nil
}

type slowManifest struct{ ldbstorage.Writer }

func (w slowManifest) Sync() error {
	time.Sleep(time.Second)
	return w.Writer.Sync()
}

// While the tables move down, Receive reads nothing, so it does not notice a closed connection.
func TestAbortEndsTheWaitForMoves(t *testing.T) {
	for name, abort := range map[string]func(*node, context.CancelFunc){
		"the node stops":          func(_ *node, cancel context.CancelFunc) { cancel() },
		"another transfer begins": func(to *node, _ context.CancelFunc) { to.preempt(func() {})() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(2 * time.Second) }) // a goroutine of goleveldb outlives Close
				to := newNode(t, "")
				to.config.Root = slowMoves{to.config.Root}
				// About 40 tables, which each move down many levels.
				to.config.StateOptions = &opt.Options{
					WriteBuffer:                   256,
					WriteL0PauseTrigger:           1000,
					CompactionTotalSize:           100,
					CompactionTotalSizeMultiplier: 1.2,
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				returned := receiveInBackground(ctx, t, sender(t, 300), to)
				select {
				case <-returned:
					t.Fatal("the moves have ended too early for this test")
				case <-time.After(20 * time.Second):
				}

				begun := time.Now()
				abort(to, cancel)
				<-returned
				if took := time.Since(begun); took > 5*time.Second {
					t.Errorf("Receive returned %v after the abort, want at most 5s", took)
				}
			})
		})
	}
}

// receiveInBackground starts a transfer, and returns a channel that is closed when both sides have
// returned.
func receiveInBackground(ctx context.Context, t *testing.T, from, to *node) <-chan struct{} {
	t.Helper()
	out, err := from.Open()
	require.NoError(t, err)
	near, far := net.Pipe()
	go func() {
		_ = to.Receive(ctx, "leader", far) // the state is complete, so either result is right
		_ = far.Close()
	}()
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		_, _ = out.Send(t.Context(), "follower", near)
		_, _ = io.Copy(io.Discard, near)
		_ = out.Close()
	}()
	return returned
}
