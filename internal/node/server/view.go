package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/node/database"
)

// firstReads are the methods that may follow MethodOpenView in one request. Each charges its
// reply to the quota, which conn.sent relies on.
var firstReads = []byte{protocol.MethodViewGet, protocol.MethodViewGetMany, protocol.MethodScan}

// openView opens a view, a read-only snapshot of the state, under an ID that the client has chosen.
// It returns the view's version, which is its log index.
func (c *conn) openView(ctx context.Context, payload []byte) ([]byte, error) {
	id, rest, err := cutID(payload)
	if err != nil {
		return nil, err
	}
	consistency, first, err := protocol.CutConsistency(rest)
	if err != nil || len(first) > 0 && !slices.Contains(firstReads, first[0]) {
		return nil, protocol.ErrMalformed
	}

	v, err := c.db.View(ctx, consistency)
	if err != nil {
		return nil, err
	}
	// The view is counted before this check, so a Stop that begins later waits for it.
	if c.redirectsView() {
		v.Release()
		return nil, errs.ErrNotRunning
	}

	version, err := v.Version()
	if err == nil {
		err = c.views.add(ctx, id, v)
	}
	switch {
	case err == nil:
		return binary.BigEndian.AppendUint64(nil, version), nil
	case errors.Is(err, errDuplicate):
		err = fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	case ctx.Err() != nil:
		err = errs.ContextError(ctx)
	case errors.Is(err, errFull):
		// Clients expect ErrViewLost. ErrRejected keeps them from treating this as a node failure.
		err = fmt.Errorf("%w: %w: a client may have %d snapshots and iterators open",
			errs.ErrRejected, errs.ErrViewLost, protocol.MaxViews)
	}

	v.Release()
	return nil, err
}

// readFirst serves the [protocol.FirstRead], if any, in a request that openView has answered with
// version. It returns the complete reply. The read takes the path of a separate request, so the same
// permissions and memory budget apply.
func (c *conn) readFirst(ctx context.Context, payload, version []byte) []byte {
	first := payload[8+1:] // after the ID and the consistency
	if len(first) == 0 {
		return version
	}

	method, request := first[0], first[1:]
	reply, err := c.dispatch(ctx, method, request)
	if method == protocol.MethodScan {
		defer protocol.ReuseScan(reply)
	}
	return protocol.WithFirstResult(version, reply, err)
}

// cutID splits a request into the leading view ID and the rest.
func cutID(payload []byte) (id uint64, rest []byte, err error) {
	if len(payload) < 8 {
		return 0, nil, protocol.ErrMalformed
	}
	return binary.BigEndian.Uint64(payload), payload[8:], nil
}

func (c *conn) closeView(_ context.Context, payload []byte) ([]byte, error) {
	viewID, _, err := cutID(payload)
	if err == nil {
		c.views.close(viewID)
	}
	return nil, err
}

// inView calls fn with an open view.
func (c *conn) inView(id uint64, fn func(database.View) error) error {
	err := c.views.read(id, fn)
	if errors.Is(err, errUnknown) {
		return leveldb.ErrSnapshotReleased
	}
	return err
}

// redirectPeriod is how long a stopping node refuses a connection's new views, from the first
// refusal. It covers several round trips between regions. The client's requests in flight and their
// read index take three. So does its dial to another node, during which it tries this one again.
const redirectPeriod = time.Second

// redirectsView reports whether a new view must be refused; see [Server.RedirectViews].
func (c *conn) redirectsView() bool {
	if !c.draining.Load() {
		return false
	}

	now := time.Now()
	c.firstRedirect.CompareAndSwap(nil, &now)
	return now.Sub(*c.firstRedirect.Load()) < redirectPeriod
}

// getInView serves MethodViewGet: it reads a key from a snapshot that the client has opened.
func (c *conn) getInView(ctx context.Context, payload []byte) (reply []byte, err error) {
	id, key, err := cutID(payload)
	if err != nil {
		return nil, err
	}

	err = c.inView(id, func(v database.View) error {
		value, version, err := v.Get(ctx, key, nil)
		reply = protocol.EncodeVersioned(value, version)
		return err
	})
	return reply, err
}

// getManyInView serves MethodViewGetMany. Like a scan's page, the reply ends with the value that
// reaches the size limit. Its pairs have no keys. An absent key has version 0.
func (c *conn) getManyInView(ctx context.Context, payload []byte) ([]byte, error) {
	id, encoded, err := cutID(payload)
	if err != nil {
		return nil, err
	}
	keys, err := protocol.DecodeKeys(encoded)
	if err != nil {
		return nil, err
	}

	reply := protocol.NewScanWriter(0)
	err = c.inView(id, func(v database.View) error {
		for i, size := 0, 0; i < len(keys) && size < protocol.MaxScanBytes && ctx.Err() == nil; i++ {
			value, version, err := v.Get(ctx, keys[i], nil)
			if err != nil && err != leveldb.ErrNotFound {
				return err
			}
			reply.Add(nil, value, version)
			size += protocol.ScanSize(nil, value)
		}
		return context.Cause(ctx)
	})
	return reply.Bytes(), err
}

// hasInView serves MethodViewHas: it checks for a key in a snapshot that the client has opened.
func (c *conn) hasInView(ctx context.Context, payload []byte) (reply []byte, err error) {
	id, key, err := cutID(payload)
	if err != nil {
		return nil, err
	}

	err = c.inView(id, func(v database.View) error {
		has, err := v.Has(ctx, key, nil)
		reply = protocol.EncodeBool(has)
		return err
	})
	return reply, err
}

// hash serves MethodHash: it hashes the first pairs of a range in an open view, see [rangehash.Of].
func (c *conn) hash(ctx context.Context, r protocol.HashRequest) (h rangehash.Hash, err error) {
	err = c.inView(r.View, func(v database.View) error {
		h, err = v.Hash(ctx, r.Range, max(r.Trim, 0), r.Size)
		return err
	})
	return h, err
}

// backup serves MethodBackup: it returns the piece of a view's backup that follows a key.
func (c *conn) backup(ctx context.Context, payload []byte) (reply []byte, err error) {
	id, after, err := cutID(payload)
	if err != nil {
		return nil, err
	}

	err = c.inView(id, func(v database.View) error {
		reply, err = protocol.Encode(v.Backup(ctx, after))
		return err
	})
	return reply, err
}

// scan serves MethodScan: it returns one page of a view's pairs, for the client's iterator.
func (c *conn) scan(ctx context.Context, payload []byte) (reply []byte, err error) {
	var r protocol.ScanRequest
	if err := msgpackutil.Unmarshal(payload, &r); err != nil {
		return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}

	err = c.inView(r.View, func(v database.View) error {
		reply, err = scan(ctx, v, r)
		return err
	})
	return reply, err
}

// scan returns the encoded page of pairs that r requests. The page ends with the pair that reaches
// the size limit, so it has at least one pair unless the range is empty.
func scan(ctx context.Context, v database.View, r protocol.ScanRequest) ([]byte, error) {
	it := v.Iterator(nil, &r.Range, nil)
	defer it.Release()

	start, step := it.First, it.Next
	if r.Backward {
		start, step = it.Last, it.Prev
	}

	bytesLeft := max(min(r.MaxBytes, protocol.MaxScanBytes), 0)
	reply := protocol.NewScanWriter(bytesLeft)
	for ok := start(); ok && ctx.Err() == nil; ok = step() {
		if reply.Pairs() > 0 && bytesLeft <= 0 {
			break
		}

		var value []byte
		if !r.KeysOnly {
			value = it.Value()
		} else if sized, ok := it.(interface{ ValueSize() int }); ok {
			bytesLeft -= sized.ValueSize() // the node reads the values too, but decompresses none
		}
		bytesLeft -= protocol.ScanSize(it.Key(), value)
		reply.Add(it.Key(), value, it.Version())
		reply.SetExpiry(it.Expiry())
		if reply.Pairs() == r.MaxPairs {
			break // before the next step, which may have to pass many deleted keys
		}
	}

	if r.KeysOnly && !it.Valid() {
		reply.End()
	}
	return reply.Bytes(), errors.Join(it.Error(), context.Cause(ctx))
}
