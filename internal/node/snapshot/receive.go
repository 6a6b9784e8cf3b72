package snapshot

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/storage"
)

// Receive imports a state that the leader sends. When the state is complete, verified and synced,
// Receive replies with a token that identifies it. Receive aborts any earlier transfer that is
// still in progress. To abort Receive, cancel ctx and close conn.
func (t *Transfers) Receive(ctx context.Context, from string, conn io.ReadWriteCloser) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	endReceive := t.preempt(func() {
		cancel()
		_ = conn.Close() // makes the reads fail
	})
	defer endReceive()

	r := bufio.NewReaderSize(conn, pieceSize)
	h, err := readHeader(r)
	if err != nil {
		return fmt.Errorf("receive snapshot: %w", err)
	}

	if err := t.setReceived(nil); err != nil { // an earlier state was never restored; free its space
		return fmt.Errorf("receive snapshot: remove an unused state: %w", err)
	}
	free, _ := t.config.Root.Free()
	// Refuse at once if a state of about this size has recently filled the disk.
	if err := t.fullDiskBackoff.check(h.Size, free); err != nil {
		return fmt.Errorf("receive snapshot: %w", err)
	}

	progress, end := t.track(Transfer{Peer: from, Receiving: true, Index: h.Marker.Index, Total: h.Size})
	defer end()
	next := &receivedState{token: rand.Text(), name: storage.NewStateName(), from: from, marker: h.Marker}
	stop := keepAlive(conn)
	next.store, err = storage.Import(ctx, t.config.Root, next.name, t.config.StateOptions,
		meteredReader{r, progress}, h.Marker)
	stop()
	if err != nil {
		err = errors.Join(err, t.config.Root.Remove(next.name))
		free, _ = t.config.Root.Free()
		return t.fullDiskBackoff.record(err, h.Size, free)
	}

	if err := t.setReceived(next); err != nil {
		return err
	}
	return writeFrame(conn, []byte(next.token))
}

// readHeader reads the first frame of a transfer, which has the state's log position and size.
func readHeader(r io.Reader) (h head, err error) {
	encoded, err := readFrame(r, maxHeader)
	if err == nil {
		err = msgpackutil.Unmarshal(encoded, &h)
	}
	return h, err
}

// incomingTransfer is a running call of Receive.
type incomingTransfer struct {
	abort func()
	done  chan struct{} // closed when the call returns
}

// preempt aborts the previous call of Receive, and waits until it has returned, because each call
// may hold a whole state in memory or on disk. The caller must call end when it returns. The next
// call of preempt calls abort.
func (t *Transfers) preempt(abort func()) (end func()) {
	r := &incomingTransfer{abort: abort, done: make(chan struct{})}
	t.mu.Lock()
	earlier := t.incoming
	t.incoming = r
	t.mu.Unlock()

	if earlier != nil {
		earlier.abort()
		<-earlier.done
	}
	return func() { close(r.done) }
}

// keepAlive periodically sends empty frames until stop is called. After the last byte has arrived,
// goleveldb may need longer than StallTimeout to finish the import.
func keepAlive(w io.Writer) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)

		tick := time.NewTicker(StallTimeout / 6)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if writeFrame(w, nil) != nil {
					return // reading from the connection fails too
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}

// meteredReader reports how many bytes are read.
type meteredReader struct {
	io.Reader
	onRead func(n int)
}

func (m meteredReader) Read(b []byte) (int, error) {
	n, err := m.Reader.Read(b)
	m.onRead(n)
	return n, err
}
