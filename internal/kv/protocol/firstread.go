package protocol

import (
	"encoding/binary"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// FirstRead is a read that its caller makes as soon as a view is open. Its method and request then
// follow those of MethodOpenView, which saves a round trip. Nodes before version 0.14.0 refuse that
// with ErrMalformed.
type FirstRead struct {
	Method byte           // MethodViewGet, MethodViewGetMany or MethodScan
	Space  keyspace.Space // the prefix that Keys and Scan.Range lack
	Keys   [][]byte
	Scan   ScanRequest
}

// Request returns the read's request, as the caller will make it.
func (r FirstRead) Request(view uint64) []byte {
	if r.Method == MethodScan {
		r.Scan.View, r.Scan.Range = view, *r.Space.Range(&r.Scan.Range)
		request, _ := msgpack.Marshal(&r.Scan) // cannot fail for this type
		return request
	}
	id := binary.BigEndian.AppendUint64(nil, view)
	if r.Method == MethodViewGet {
		return r.Space.AppendName(id, r.Keys[0])
	}
	return append(id, EncodeKeys(r.Space.Names(r.Keys[:min(len(r.Keys), maxKeys)]))...)
}

// WithFirstResult encodes the reply to a MethodOpenView with a first read: the read's reply or error,
// a byte that is 1 for an error, and the view's index.
func WithFirstResult(index, reply []byte, err error) []byte {
	if err != nil {
		reply, _ = msgpack.Marshal(EncodeError(err)) // cannot fail for this type
	}
	return append(append(reply, EncodeBool(err != nil)...), index...)
}

// FirstResult returns the read's result in a reply of [WithFirstResult], as if the read had been sent
// by itself.
func FirstResult(b []byte) ([]byte, error) {
	end, failure := len(b)-1-8, new(wire.RemoteError)
	switch {
	case end >= 0 && b[end] == 0:
		return b[:end:end], nil
	case end < 0 || msgpackutil.Unmarshal(b[:end], failure) != nil:
		return nil, ErrMalformed
	}
	return nil, failure
}
