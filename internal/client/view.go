package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// View is the client's handle for a read view that a node holds open. It implements txn.View and is
// safe for concurrent use.
type View struct {
	client    *Client
	node      string
	conn      *rpc.Conn // the node closes the view with this connection
	id        uint64
	opened    time.Time
	index     uint64       // last log index in the view
	refs      atomic.Int64 // reference count: iterators, and the snapshot or transaction
	holdsSlot bool         // whether the view holds one of client.slots

	answered atomic.Pointer[answeredRead] // the first read, until the next call; may be nil

	renewTimer *time.Timer // sets renewDue after RenewView
	renewDue   atomic.Bool // the next call of renewIfDue sends a request
}

// answeredRead is a read that the node has served when it opened the view.
type answeredRead struct {
	*protocol.FirstRead
	request   []byte
	openReply []byte // the reply to MethodOpenView, which contains the read's result
}

// RenewView is the interval of keep-alive requests for a view while an iterator reads buffered
// pairs. Without them, the node would close the view as idle.
const RenewView = 10 * time.Second

// renewIfDue sends a keep-alive if one is due, so that the node does not close the view as idle. An
// iterator calls it for each buffered pair.
func (v *View) renewIfDue() {
	if !v.renewDue.Load() || !v.renewDue.CompareAndSwap(true, false) { // cheaper than reading the clock
		return
	}

	v.renewTimer.Reset(RenewView)
	v.client.goWithTimeout(func(ctx context.Context) {
		_, _ = v.send(ctx, protocol.MethodViewHas, v.withID(nil)) // any read renews the view
	})
}

// View opens a read view at the current node. Once the connection to that node is closed, reads in
// the view fail with errs.ErrViewLost. If first is not nil, the same request also makes that read,
// and the view keeps the result for its next call.
func (c *Client) View(ctx context.Context, consistency byte, first *protocol.FirstRead) (*View, error) {
	var v *View
	discard := func() { // a view at a node from which the client has moved
		if v != nil {
			v.Release()
		}
	}

	err := c.readWithFailover(ctx, consistency, func(ctx context.Context, node string) (err error) {
		discard()
		v, err = c.openView(ctx, node, consistency, first)
		// A large reply may be what breaks the connection. These retries last until ctx is done, so
		// they leave the read to the caller, which then gets ErrViewLost.
		first = nil
		return err
	})
	if err != nil {
		discard()
		if errors.Is(err, errs.ErrViewLost) && errors.Is(err, errs.ErrRejected) {
			err = tooManyViewsError{err}
		}
		return nil, err
	}
	return v, nil
}

// openView makes one attempt to open a view at a node. The reply starts with the view's log index.
func (c *Client) openView(
	ctx context.Context, node string, consistency byte, first *protocol.FirstRead,
) (*View, error) {
	conn, err := c.useConn(ctx, node)
	if err != nil {
		return nil, err
	}

	v := &View{client: c, node: node, conn: conn, id: c.lastID.Add(1), opened: time.Now()}
	v.renewTimer = time.AfterFunc(RenewView, func() { v.renewDue.Store(true) }) // a keep-alive is due
	v.refs.Store(1)

	reply, err := v.open(ctx, consistency, first)
	switch {
	case err == nil && len(reply) < 8:
		v.Release()
		return nil, protocol.ErrMalformed
	case err != nil:
		if ctx.Err() != nil {
			v.Release() // the node may have opened it
		} else {
			v.renewTimer.Stop()
			conn.Release()
		}
		return nil, protocol.TooSlow(ctx, err) // marks a node's timeout as a reason to fail over
	}

	v.index = binary.BigEndian.Uint64(reply)
	return v, nil
}

// open sends MethodOpenView, together with the first read.
func (v *View) open(ctx context.Context, consistency byte, first *protocol.FirstRead) ([]byte, error) {
	plain := v.withID([]byte{consistency})
	if first == nil {
		return v.send(ctx, protocol.MethodOpenView, plain)
	}

	request := first.Request(v.id)
	if len(request) > longKey { // the read itself deals with that
		return v.send(ctx, protocol.MethodOpenView, plain)
	}

	reply, err := v.send(ctx, protocol.MethodOpenView, slices.Concat(plain, []byte{first.Method}, request))
	if err != nil {
		return nil, err
	}

	v.answered.Store(&answeredRead{FirstRead: first, request: request, openReply: reply})
	return reply, nil
}

// send sends a request over the view's connection, and returns its undecoded result.
func (v *View) send(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	return v.conn.Call(ctx, method, protocol.WithDeadline(ctx, payload))
}

// sendUnlessAnswered is like send, but uses the first read's result if the request is identical. So
// a wrong guess of the first read cannot change a result.
func (v *View) sendUnlessAnswered(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	first := v.answered.Swap(nil)
	if first != nil && first.Method == method && bytes.Equal(first.request, payload) {
		return protocol.FirstResult(first.openReply)
	}
	return v.send(ctx, method, payload)
}

// useConn returns the connection to a node. The connection is not closed as idle until the caller
// calls its Release method.
func (c *Client) useConn(ctx context.Context, node string) (*rpc.Conn, error) {
	c.peers.CountUse() // so that the client does not look idle, and keeps refreshing its member list
	for {
		conn, err := c.connTo(ctx, node, c.dialWait())
		if err != nil || conn.Hold() == nil {
			return conn, err
		}
		// The connection was closed as idle just now. Get a new one.
	}
}

// Node returns the address of the node that holds the view.
func (v *View) Node() string { return v.node }

// Version returns the last log index that the view includes.
func (v *View) Version() (uint64, error) { return v.index, nil }

// call sends a request over the view's connection. It cannot fail over, because the view exists
// only at that node. If the node has stopped or the connection is lost, the error is
// errs.ErrViewLost.
func (v *View) call(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	if err := checkRequestSize(payload); err != nil {
		return nil, err
	}

	reply, err := v.sendUnlessAnswered(ctx, method, payload)
	var remote *wire.RemoteError
	switch {
	case err == nil:
		return reply, nil
	case errors.As(err, &remote):
		err = protocol.DecodeError(err)
		switch {
		case protocol.HasStopped(err): // the view is lost, see below
		case errors.Is(err, errs.ErrCorrupt):
			return nil, v.client.handleViewCorruption(v.node, v.opened, err)
		default:
			return nil, err
		}
	case ctx.Err() != nil:
		return nil, session.GaveUp(errs.ContextError(ctx), err)
	}
	return nil, fmt.Errorf("%w with %s: %w", errs.ErrViewLost, v.node, err)
}

// withID returns a request payload: the view's ID, followed by tail.
func (v *View) withID(tail []byte) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(tail)), v.id), tail...)
}

// Get returns the value and the version of a key.
func (v *View) Get(ctx context.Context, key []byte, _ *opt.ReadOptions) ([]byte, uint64, error) {
	if isLong(key) {
		_, err := v.Has(ctx, key, nil)
		return nil, 0, cmp.Or(err, leveldb.ErrNotFound)
	}
	return protocol.DecodeVersioned(v.call(ctx, protocol.MethodViewGet, v.withID(key)))
}

// GetMany reads keys with one request for each page of values.
func (v *View) GetMany(ctx context.Context, keys [][]byte) ([]txn.Versioned, error) {
	if slices.ContainsFunc(keys, isLong) {
		return v.getConcurrently(ctx, keys)
	}

	found := make([]txn.Versioned, 0, len(keys))
	for len(found) < len(keys) {
		reply, err := v.call(ctx, protocol.MethodViewGetMany, v.withID(protocol.EncodeKeys(keys[len(found):])))
		if err != nil {
			return nil, err
		}

		page, err := protocol.DecodeScan(reply)
		pairs := page.Pairs
		if err != nil || len(pairs) == 0 || len(pairs) > len(keys)-len(found) {
			return nil, protocol.ErrMalformed
		}
		for _, p := range pairs { // a value that the caller keeps must not keep the page alive
			found = append(found, txn.Versioned{Value: append([]byte{}, p.Value...), Version: p.Version})
		}
	}
	return found, nil
}

// getConcurrently is GetMany for long keys.
func (v *View) getConcurrently(ctx context.Context, keys [][]byte) ([]txn.Versioned, error) {
	const maxGets = rpc.MaxRequests / 8
	found := make([]txn.Versioned, len(keys))
	gets, failed := errgroup.WithContext(context.Background()) // each get reports the end of ctx
	gets.SetLimit(maxGets)

	for i := 0; i < len(keys) && failed.Err() == nil; i++ {
		gets.Go(func() error {
			value, version, err := v.Get(ctx, keys[i], nil)
			if err == leveldb.ErrNotFound {
				return nil
			}
			found[i] = txn.Versioned{Value: value, Version: version}
			return err
		})
	}
	return found, gets.Wait()
}

// Has reports whether a key exists.
func (v *View) Has(ctx context.Context, key []byte, _ *opt.ReadOptions) (bool, error) {
	if isLong(key) {
		_, err := v.Has(ctx, key[:permissionBytes], nil)
		return false, err
	}
	return protocol.DecodeBool(v.call(ctx, protocol.MethodViewHas, v.withID(key)))
}

// Hash hashes the first pairs of a key range, about size bytes of them. It ignores the first trim
// bytes of each key. See [rangehash.Of].
func (v *View) Hash(ctx context.Context, keys util.Range, trim int, size int64) (h rangehash.Hash, err error) {
	request, err := msgpack.Marshal(&protocol.HashRequest{View: v.id, Range: keys, Trim: trim, Size: size})
	if err != nil {
		return h, err
	}
	reply, err := v.call(ctx, protocol.MethodHash, request)
	if err != nil {
		return h, err
	}

	err = msgpackutil.Unmarshal(reply, &h)
	return h, err
}

// Backup returns the next piece of a backup of the view: the pairs that follow the internal key
// afterKey, or the first pairs if afterKey is empty.
func (v *View) Backup(ctx context.Context, afterKey []byte) (p backup.Piece, err error) {
	reply, err := v.call(ctx, protocol.MethodBackup, v.withID(afterKey))
	if err != nil {
		return p, err
	}

	err = msgpackutil.Unmarshal(reply, &p)
	return p, err
}

// Iterator returns an iterator over a key range, or over all keys if slice is nil. The iterator
// calls ctx to get the context for each request.
func (v *View) Iterator(ctx func() context.Context, slice *util.Range, _ *opt.ReadOptions) txn.VersionedIterator {
	return v.iterate(ctx, slice, false /* keysOnly */)
}

// Keys returns an iterator for which the node omits the values.
func (v *View) Keys(ctx func() context.Context, slice *util.Range, _ *opt.ReadOptions) txn.VersionedIterator {
	return v.iterate(ctx, slice, true /* keysOnly */)
}

func (v *View) iterate(ctx func() context.Context, slice *util.Range, keysOnly bool) *iterator {
	v.refs.Add(1)
	it := &iterator{view: v, context: ctx, keysOnly: keysOnly, pageBytes: firstPageBytes}
	if slice != nil {
		it.slice = util.Range{Start: slices.Clone(slice.Start), Limit: slices.Clone(slice.Limit)}
	}
	return it
}

// Release drops a reference, and closes the view after the last one. It does not wait for the
// node's reply. If the request fails, the node closes the view with the connection.
func (v *View) Release() {
	if v.refs.Add(-1) > 0 {
		return
	}

	v.renewTimer.Stop()
	started := v.client.goWithTimeout(func(ctx context.Context) {
		defer v.client.slots.noteClosed(v) // lets a transaction proceed that waits to open a view
		defer v.conn.Release()
		_, _ = v.send(ctx, protocol.MethodCloseView, v.withID(nil))
	})
	if !started {
		v.client.slots.noteClosed(v) // wakes the next waiter, which finds the client closed
	}
}
