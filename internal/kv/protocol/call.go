package protocol

import (
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/dedup"
)

// Proposal is a command without a session, which a member forwards to the leader.
type Proposal struct {
	Call    dedup.ID
	Caller  string
	Command []byte
}

// Call adds an ID to a request that is a list, and so cannot get a new field. The ID follows the
// list as a second msgpack value.
type Call[Item any] struct {
	ID    dedup.ID
	Items []Item
}

// EncodeMsgpack implements [msgpack.CustomEncoder].
func (c Call[Item]) EncodeMsgpack(e *msgpack.Encoder) error {
	if c.Items == nil {
		c.Items = []Item{} // for nil, msgpack would not call DecodeMsgpack
	}
	return e.EncodeMulti(c.Items, c.ID)
}

// DecodeMsgpack implements [msgpack.CustomDecoder].
func (c *Call[Item]) DecodeMsgpack(d *msgpack.Decoder) error {
	return d.DecodeMulti(&c.Items, &c.ID)
}
