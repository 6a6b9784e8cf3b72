package snapshot

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/storage"
)

// A member that repairs its state opens the connection itself, and writes the byte fetchRequest. The
// rest is an ordinary transfer. A connection that is closed before that byte only checks whether the
// other member would answer.
const fetchRequest = 1

// maxExports bounds how many members fetch this node's state at a time.
const maxExports = 4

// Fetched is a state that [Fetch] has received. It is open, and not the current one.
type Fetched struct {
	Store  *storage.Store
	Name   string
	Marker storage.Marker
}

// Fetch requests another member's state, and imports it into root if accept returns nil for its
// marker and its estimated size. After an error nothing is left of it.
func Fetch(conn net.Conn, root storage.Root, o *opt.Options, accept func(m storage.Marker, size int64) error) (Fetched, error) {
	conn, r, h, err := request(conn)
	if err == nil {
		err = accept(h.Marker, h.Size)
	}
	if err != nil {
		return Fetched{}, explainEnd(err)
	}
	state := Fetched{Name: storage.NewStateName(), Marker: h.Marker}
	stop := keepAlive(conn)
	state.Store, err = storage.Import(root, state.Name, o, r, h.Marker)
	stop()
	if err != nil {
		return Fetched{}, errors.Join(explainEnd(err), root.Remove(state.Name))
	}
	_ = writeFrame(conn, []byte(state.Name)) // only tells the sender that it is done
	return state, nil
}

// Peek returns the marker of the state that another member would send. The caller then closes the
// connection, which aborts the transfer.
func Peek(conn net.Conn) (storage.Marker, error) {
	_, _, h, err := request(conn)
	return h.Marker, explainEnd(err)
}

// request begins a transfer. The rest of it is read from r, and answered on the returned connection.
func request(conn net.Conn) (_ net.Conn, r *bufio.Reader, h head, err error) {
	conn = flowcontrol.WithTimeout(conn, StallTimeout)
	if _, err := conn.Write([]byte{fetchRequest}); err != nil {
		return nil, nil, h, err
	}
	conn = flowcontrol.Receiver(conn)
	r = bufio.NewReaderSize(conn, pieceSize)
	h, err = readHead(r)
	return conn, r, h, err
}

func explainEnd(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("it has closed the connection, and its log says why: %w", err)
	}
	return err
}

// Serve answers a [Fetch] of the member to. delay is that of [flowcontrol.Sender].
func (t *Transfers) Serve(ctx context.Context, to string, conn net.Conn, delay time.Duration) error {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var request [1]byte
	switch _, err := io.ReadFull(flowcontrol.WithTimeout(conn, StallTimeout), request[:]); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	case request[0] != fetchRequest:
		return fmt.Errorf("unknown request %d", request[0])
	}
	defer t.exports.Add(-1)
	if t.exports.Add(1) > maxExports {
		return fmt.Errorf("%d members are fetching the state already", maxExports)
	}
	out, err := t.Open()
	if err != nil {
		return err
	}
	_, err = out.Send(ctx, to, flowcontrol.Sender(conn, StallTimeout, delay, nil))
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		err = nil // a [Peek], or the receiver logs why it has stopped
	}
	return errors.Join(err, out.Close())
}
