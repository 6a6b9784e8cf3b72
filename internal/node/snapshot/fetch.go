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

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// fetchRequest is the byte with which a member that repairs its store requests a transfer, on a
// connection that it has opened itself. The rest is an ordinary snapshot transfer. A connection
// that is closed before this byte is only a probe of whether the other member is available.
const fetchRequest = 1

// maxExports limits how many members can fetch this node's state concurrently.
const maxExports = 4

// maxNextTerms limits head.NextTerms. At 9 bytes each, they take about a quarter of maxHeader.
const maxNextTerms = 30_000

// Fetched is a store that [Fetch] has received. It is open, but not yet the current store.
type Fetched struct {
	Store  *storage.Store
	Name   string
	Marker storage.Marker
}

// Fetch requests another member's state, and calls accept with the state's snapshot marker (its log
// position and configuration) and its estimated size. If accept returns nil, Fetch imports the
// state into root. After an error, the partial store is removed. To abort Fetch, cancel ctx and close
// conn. first is the result of [raftlog.Log.First] at this node.
func Fetch(
	ctx context.Context, conn net.Conn, root storage.Root, o *opt.Options, first raftlog.Position,
	accept func(m storage.Marker, size int64) error,
) (Fetched, error) {
	conn, r, h, err := requestTransfer(conn)
	if err == nil {
		h.Marker.Position = h.positionBefore(first)
		err = accept(h.Marker, h.Size)
	}
	if err != nil {
		return Fetched{}, explainEOF(err)
	}

	state := Fetched{Name: storage.NewStateName(), Marker: h.Marker}
	stop := keepAlive(conn)
	state.Store, err = storage.Import(ctx, root, state.Name, o, r, h.Marker)
	stop()
	if err != nil {
		return Fetched{}, errors.Join(explainEOF(err), root.Remove(state.Name))
	}

	_ = writeFrame(conn, []byte(state.Name)) // only tells the sender that the transfer is complete
	return state, nil
}

// positionBefore returns the position directly before first, the receiver's first log entry, if the
// sender's state is also the state there. Otherwise it returns the marker's position.
//
// A sender that has had no leader since a crash does not know that its no-ops are committed. They
// are if its log continues with first; see [raftlog.Log.First].
func (h head) positionBefore(first raftlog.Position) storage.Position {
	if first.Index <= h.Marker.Index+1 {
		return h.Marker.Position
	}

	missing := first.Index - h.Marker.Index - 1
	if missing >= uint64(len(h.NextTerms)) || h.NextTerms[missing] != first.Term {
		return h.Marker.Position
	}
	return storage.Position{Index: first.Index - 1, Term: h.NextTerms[missing-1]}
}

// Peek returns the marker (log position and configuration) of the state that another member would
// send. The caller then closes the connection, which aborts the transfer.
func Peek(conn net.Conn) (storage.Marker, error) {
	_, _, h, err := requestTransfer(conn)
	return h.Marker, explainEOF(err)
}

// requestTransfer starts a transfer and reads its header. The caller reads the rest from r, and
// writes replies to the returned connection.
func requestTransfer(conn net.Conn) (_ net.Conn, r *bufio.Reader, h head, err error) {
	conn = flowcontrol.WithTimeout(conn, StallTimeout)
	if _, err := conn.Write([]byte{fetchRequest}); err != nil {
		return nil, nil, h, err
	}

	conn = flowcontrol.Receiver(conn)
	r = bufio.NewReaderSize(conn, pieceSize)
	h, err = readHeader(r)
	return conn, r, h, err
}

// explainEOF adds a hint to an error that means that the sender has closed the connection.
func explainEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the member closed the connection; see its log for the reason: %w", err)
	}
	return err
}

// Serve sends this node's state to a peer that has called [Fetch]. delay is how long the transfer
// may delay other connections on the same network link, see [flowcontrol.Sender]. The log is
// committed up to the index committed.
func (t *Transfers) Serve(
	ctx context.Context, peer string, conn net.Conn, delay time.Duration, committed uint64,
) error {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	var request [1]byte
	switch _, err := io.ReadFull(flowcontrol.WithTimeout(conn, StallTimeout), request[:]); {
	case errors.Is(err, io.EOF): // the peer has only probed whether this node is available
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
	out.Marker.Position = t.skipNoOps(out.Marker.Position, committed)
	out.nextTerms = t.config.Log.TermsAfter(out.Marker.Index, maxNextTerms)

	_, err = out.Send(ctx, peer, flowcontrol.Sender(conn, StallTimeout, delay, nil))
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		err = nil // either a [Peek], or the receiver has aborted and logs the reason
	}
	return errors.Join(err, out.Close())
}

// skipNoOps returns the position of the last of the committed no-ops and barriers that directly
// follow p. A state at p is also the state there. In an idle cluster, elections write only such
// entries, and the peer may have compacted its log up to them.
func (t *Transfers) skipNoOps(p storage.Position, committed uint64) storage.Position {
	for p.Index < committed {
		var next raft.Log
		err := t.config.Log.GetLog(p.Index+1, &next)
		if err != nil || next.Type != raft.LogNoop && next.Type != raft.LogBarrier {
			break
		}
		p = storage.Position{Index: next.Index, Term: next.Term}
	}
	return p
}
