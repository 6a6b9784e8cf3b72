package snapshot

import (
	"bufio"
	"context"
	"io"
	"net"

	"github.com/vmihailenco/msgpack/v5"
	"golang.org/x/time/rate"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// The wire protocol of a transfer: the sender writes a header, then the chunks of
// storage.Snapshot.Export. The receiver replies with empty frames while it is working, and finally
// with a token. The header, the empty frames and the token are framed by writeFrame.

// head is the header of a snapshot transfer, its first message.
type head struct {
	Marker storage.Marker // the state's log position and Raft configuration
	Size   int64          // approximate number of bytes that follow

	// NextTerms are the terms of the sender's entries after Marker, which may be uncommitted. All but
	// the last are no-ops or barriers. Only [Transfers.Serve] sends them.
	NextTerms []uint64 `msgpack:",omitempty"`
}

// Outgoing is a read view of the state store that will be sent to a follower.
type Outgoing struct {
	Marker storage.Marker // describes the view, which may be ahead of the store's own marker

	transfers *Transfers
	view      *storage.Snapshot
	size      int64
	nextTerms []uint64
	hold      *raftlog.Hold // protects the log entries that the follower needs next
}

// Open returns a view of the current state. The caller must close it.
func (t *Transfers) Open() (*Outgoing, error) {
	// Take the hold first, so that no entry after the view is compacted in between. The hold
	// includes the last applied entry, because raft needs its term for the next AppendEntries.
	hold := t.config.Log.Hold(t.config.Machine.Applied())
	out, err := t.open(hold)
	if err != nil {
		hold.Release()
	}
	return out, err
}

// open implements Open. The returned Outgoing takes ownership of hold, which keeps the log entries
// after the view from being compacted.
func (t *Transfers) open(hold *raftlog.Hold) (*Outgoing, error) {
	store := t.config.Machine.Store()
	view, err := store.Snapshot()
	if err != nil {
		return nil, err
	}

	m, err := markerOf(view)
	if err != nil {
		view.Release()
		return nil, err
	}
	return &Outgoing{Marker: m, transfers: t, view: view, size: store.Size(), hold: hold}, nil
}

// markerOf returns the snapshot metadata for the state in view: its log position and its Raft
// configuration.
func markerOf(view *storage.Snapshot) (storage.Marker, error) {
	applied, err := view.Applied()
	if err != nil {
		return storage.Marker{}, err
	}
	stored, err := view.Marker() // of the latest Raft snapshot
	if err != nil {
		return stored, err
	}
	c, err := view.Configuration()
	if err != nil {
		return stored, err
	}

	m := storage.Marker{Position: applied, Applied: applied.Index, Configuration: c}
	if stored.Index > applied.Index {
		// The log may be compacted up to the marker. The entries between the applied index and the
		// marker do not affect the state.
		m.Position = stored.Position
	}
	return m, nil
}

// Close releases the view. Unless TakeHold has been called, it also releases the hold that keeps
// the log entries after the view from being compacted.
func (o *Outgoing) Close() error {
	o.view.Release()
	if o.hold != nil {
		o.hold.Release()
	}
	return nil
}

// TakeHold transfers ownership of the hold that keeps the log entries after the view from being
// compacted. The caller must release it.
func (o *Outgoing) TakeHold() *raftlog.Hold {
	h := o.hold
	o.hold = nil
	return h
}

// Send writes the state to a follower. It returns the token with which the follower identifies the
// received state, and which raft's InstallSnapshot then carries instead of the data.
func (o *Outgoing) Send(ctx context.Context, to string, conn net.Conn) ([]byte, error) {
	header, err := msgpack.Marshal(&head{Marker: o.Marker, Size: o.size, NextTerms: o.nextTerms})
	if err != nil {
		return nil, err
	}

	o.hold.OnBroken(func() { o.transfers.config.OnOutrun(to) })
	progress, end := o.transfers.track(Transfer{Peer: to, Index: o.Marker.Index, Total: o.size})
	defer end()
	onWritten := func(n int) {
		o.hold.Use() // the transfer is making progress, so the hold on the log is still needed
		progress(n)
	}

	w := bufio.NewWriterSize(&limitedWriter{
		ctx:       ctx,
		w:         conn,
		limiter:   o.transfers.limiter,
		onWritten: onWritten,
	}, pieceSize)
	if err := writeFrame(w, header); err != nil {
		return nil, err
	}
	if err := o.view.Export(w, o.transfers.config.ChunkSize); err != nil {
		return nil, err
	}
	if err := w.Flush(); err != nil {
		return nil, err
	}

	for {
		token, err := readFrame(conn, maxToken)
		if err != nil || len(token) > 0 {
			return token, err
		}
		o.hold.Use() // a keep-alive: the receiver is still importing
	}
}

// pieceSize is how many bytes are written at a time, and so the precision of the rate limit.
const pieceSize = 64 << 10

// MinRate is the lowest rate for sending, in bytes per second.
const MinRate = pieceSize

// limitedWriter writes no faster than a limiter allows.
type limitedWriter struct {
	ctx       context.Context
	w         io.Writer
	limiter   *rate.Limiter
	onWritten func(n int)
}

func (l *limitedWriter) Write(b []byte) (int, error) {
	done := 0
	for done < len(b) {
		piece := b[done:min(len(b), done+pieceSize)]
		if err := l.limiter.WaitN(l.ctx, len(piece)); err != nil {
			return done, err
		}

		n, err := l.w.Write(piece)
		done += n
		l.onWritten(n)
		if err != nil {
			return done, err
		}
	}
	return done, nil
}
