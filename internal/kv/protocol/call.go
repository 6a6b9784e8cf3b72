package protocol

import (
	"errors"
	"io"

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

// DecodeMsgpack implements [msgpack.CustomDecoder]. It returns [ErrOldCaller] for a list without an
// ID.
func (c *Call[Item]) DecodeMsgpack(d *msgpack.Decoder) error {
	if err := d.Decode(&c.Items); err != nil {
		return err
	}
	if _, err := d.PeekCode(); errors.Is(err, io.EOF) {
		return ErrOldCaller
	}
	return d.Decode(&c.ID)
}
