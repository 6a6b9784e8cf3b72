package protocol

import (
	"encoding/binary"
	"slices"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// FirstRead is a read that travels with MethodOpenView, which saves a round trip. It extends both
// messages:
//
//	request: view ID, consistency | the read's method, its request
//	reply:   log index            | readSucceeded and the read's reply, or readFailed and its error
//
// The view is open even if the read has failed.
type FirstRead struct {
	Method byte           // MethodViewGet, MethodViewGetMany or MethodScan
	Space  keyspace.Space // the prefix that Keys and Scan.Range lack
	Keys   [][]byte       // one for MethodViewGet, any number for MethodViewGetMany
	Scan   ScanRequest    // for MethodScan
}

const (
	readSucceeded byte = 0
	readFailed    byte = 1

	indexSize = 8 // of the log index, in bytes
)

// Request returns the request that the read would have if it were sent by itself.
func (r FirstRead) Request(view uint64) []byte {
	id := binary.BigEndian.AppendUint64(nil, view)
	switch r.Method {
	case MethodViewGet:
		return r.Space.AppendName(id, r.Keys[0])
	case MethodViewGetMany:
		keys := r.Keys[:min(len(r.Keys), maxKeys)]
		return append(id, EncodeKeys(r.Space.Names(keys))...)
	}
	r.Scan.View = view
	r.Scan.Range = *r.Space.Range(&r.Scan.Range)
	request, _ := msgpack.Marshal(&r.Scan) // cannot fail for this type
	return request
}

// WithFirstResult encodes the reply to a MethodOpenView with a first read. It copies reply.
func WithFirstResult(index, reply []byte, err error) []byte {
	if err != nil {
		failure, _ := msgpack.Marshal(EncodeError(err)) // cannot fail for this type
		return slices.Concat(index, []byte{readFailed}, failure)
	}
	return slices.Concat(index, []byte{readSucceeded}, reply)
}

// FirstReply returns the first read's reply within the reply to MethodOpenView. ok is false if
// there was no such read, or if it has failed.
func FirstReply(openReply []byte) (reply []byte, ok bool) {
	if len(openReply) <= indexSize || openReply[indexSize] != readSucceeded {
		return nil, false
	}
	return openReply[indexSize+1:], true
}

// FirstResult is the inverse of [WithFirstResult]. It returns what the read would have returned if
// it had been sent by itself.
func FirstResult(openReply []byte) ([]byte, error) {
	if reply, ok := FirstReply(openReply); ok {
		return reply, nil
	}
	if len(openReply) <= indexSize || openReply[indexSize] != readFailed {
		return nil, ErrMalformed
	}
	failure := new(wire.RemoteError)
	if err := msgpackutil.Unmarshal(openReply[indexSize+1:], failure); err != nil {
		return nil, ErrMalformed
	}
	return nil, failure
}
