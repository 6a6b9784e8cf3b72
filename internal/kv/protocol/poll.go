package protocol

import (
	"encoding/binary"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// A client with several watches on a connection waits for all of them with MethodPoll, so that a
// change costs a few requests instead of one per watch.
//
// A watch is opened by MethodWatch. If the reply has Shared set, the client may resume the watch
// in a PollRequest. Each resumption yields exactly one result, in the reply to any MethodPoll
// request of the connection. The watch then pauses until it is resumed again, so a slow consumer
// stops only its own watch. The client never cancels such a request, because the reply may carry
// results. If a request fails, the client reopens all resumed watches under new IDs.
//
// Only small results are shared. The client fetches a large result, or an error, with MethodWatch.

// MaxPolls is the number of MethodPoll requests that may wait per connection. The node answers
// further requests at once, without results. With a single request, a result that narrowly missed
// a reply would wait for a whole round trip.
const MaxPolls = 8

// PollRequest resumes watches, and waits for results of any resumed watch of the connection.
type PollRequest struct {
	IDs   Numbers // the watches to resume; may be empty
	After Numbers // for each ID, the log index up to which the client has all changes
}

// PollReply carries the results of some resumed watches. It may be empty.
type PollReply struct {
	Results []PollResult
	// Separate lists the watches whose next request must be a MethodWatch request: the result is
	// large or an error, or the node does not know the watch.
	Separate Numbers
}

// PollResult is the result that one or more watches have in common.
type PollResult struct {
	IDs   Numbers
	Reply []byte // an encoded WatchReply
}

// Numbers is a list that msgpack encodes as one binary string, with 8 bytes per number. That is
// several times as fast as an array.
type Numbers []uint64

// EncodeMsgpack implements msgpack.CustomEncoder.
func (n Numbers) EncodeMsgpack(e *msgpack.Encoder) error {
	b := make([]byte, 0, 8*len(n))
	for _, v := range n {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return e.EncodeBytes(b)
}

// DecodeMsgpack implements msgpack.CustomDecoder.
func (n *Numbers) DecodeMsgpack(d *msgpack.Decoder) error {
	b, err := d.DecodeBytes()
	if err != nil {
		return err
	}
	if len(b)%8 != 0 {
		return ErrMalformed
	}

	*n = make(Numbers, len(b)/8)
	for i := range *n {
		(*n)[i] = binary.BigEndian.Uint64(b[8*i:])
	}
	return nil
}

// AppendTo appends the reply's msgpack encoding to b. A node encodes a reply for each watch and
// change, and the generic encoder would take almost half of the time for that.
func (r *WatchReply) AppendTo(b []byte) []byte {
	const replyFields, commitFields, changeFields = 5, 4, 5
	b = append(b, msgpcode.FixedMapLow|replyFields)
	if len(r.Expiries) > 0 {
		b[len(b)-1]++
		b = appendArrayHeader(appendFieldName(b, "Expiries"), len(r.Expiries))
		for _, e := range r.Expiries {
			b = appendUint(b, e)
		}
	}

	b = appendArrayHeader(appendFieldName(b, "Commits"), len(r.Commits))
	for _, c := range r.Commits { // commits and changes are encoded as arrays of their fields
		b = append(b, msgpcode.FixedArrayLow|commitFields)
		b = appendUint(b, c.Index)
		b = binary.BigEndian.AppendUint64(append(b, msgpcode.Int64), uint64(c.Time))
		b = appendArrayHeader(b, len(c.Changes))
		for _, ch := range c.Changes {
			b = append(b, msgpcode.FixedArrayLow|changeFields)
			b = appendBytes(b, ch.Name)
			b = appendBytes(b, ch.Value)
			b = appendBool(b, ch.Deleted)
			b = appendBytes(b, ch.Previous)
			b = appendUint(b, ch.PreviousVersion)
		}
		b = appendBool(b, c.Previous)
	}

	b = appendArrayHeader(appendFieldName(b, "Hashes"), len(r.Hashes))
	for _, h := range r.Hashes {
		b = appendUint(b, h)
	}
	b = appendUint(appendFieldName(b, "Index"), r.Index)
	b = appendBool(appendFieldName(b, "Stale"), r.Stale)
	return appendBool(appendFieldName(b, "Shared"), r.Shared)
}

// appendFieldName appends a field name of at most 31 bytes.
func appendFieldName(b []byte, name string) []byte {
	return append(append(b, msgpcode.FixedStrLow|byte(len(name))), name...)
}

func appendArrayHeader(b []byte, length int) []byte {
	return binary.BigEndian.AppendUint32(append(b, msgpcode.Array32), uint32(length))
}

func appendUint(b []byte, v uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, msgpcode.Uint64), v)
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, msgpcode.True)
	}
	return append(b, msgpcode.False)
}
