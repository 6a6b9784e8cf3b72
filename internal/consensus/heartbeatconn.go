package consensus

import (
	"bytes"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// maxHeartbeat is an upper bound on the size of an encoded heartbeat, in bytes.
const maxHeartbeat = 1 << 10

// heartbeatConn is an inbound Raft connection, with a fast path for the heartbeats that a leader
// sends to confirm reads (see [probeConn]). As long as only complete heartbeats arrive, Read
// replies to them itself, using the same handler as raft's transport. Consecutive heartbeats are
// identical, as are most replies, so it caches their decoding and encoding. After the first input
// of any other kind, it passes everything to raft's transport.
type heartbeatConn struct {
	net.Conn
	t           *Transport
	passThrough bool // all input goes to raft's transport

	input   []byte // the last heartbeat, encoded
	request raft.AppendEntriesRequest
	answers chan raft.RPCResponse
	answer  *raft.AppendEntriesResponse // the last reply; nil after an error
	output  []byte                      // that reply, encoded
}

// Read replies to heartbeats itself, and returns only the input that raft's transport must handle.
func (c *heartbeatConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		handle := c.t.handleHeartbeat.Load()
		c.passThrough = c.passThrough || err != nil || handle == nil || !c.decodeHeartbeat(b[:n])
		if c.passThrough {
			return n, err
		}

		request := c.request // a copy, because c.request is reused for the next heartbeat
		(*handle)(raft.RPC{Command: &request, RespChan: c.answers})
		select {
		case answer := <-c.answers:
			if err = c.encode(answer); err == nil {
				_, err = c.Write(c.output)
			}
		case <-c.t.ctx.Done():
			err = net.ErrClosed
		}
		if err != nil {
			c.passThrough = true
			return 0, err
		}
	}
}

// decodeHeartbeat decodes b into c.request. It reports whether b is exactly one heartbeat, by the
// criteria of raft's transport.
func (c *heartbeatConn) decodeHeartbeat(b []byte) bool {
	if len(b) == 0 || len(b) > maxHeartbeat || b[0] != rpcAppendEntries {
		return false
	}
	if bytes.Equal(b, c.input) { // same as the previous heartbeat, which c.request still holds
		return true
	}

	c.input = bytes.Clone(b)
	c.request = raft.AppendEntriesRequest{}
	d := codec.NewDecoderBytes(c.input[1:], msgpack)
	if d.Decode(&c.request) != nil || d.NumBytesRead() != len(b)-1 {
		return false // not exactly one request after the type byte
	}
	return isHeartbeat(&c.request) && c.request.Term != 0 && len(c.request.Addr) > 0
}

// encode encodes a reply into c.output as raft's transport would: the error text, and then the
// response. It keeps c.output if the reply equals the previous reply.
func (c *heartbeatConn) encode(r raft.RPCResponse) error {
	answer, _ := r.Response.(*raft.AppendEntriesResponse)
	errorText := ""
	if r.Error != nil {
		answer = nil
		errorText = r.Error.Error()
	}
	if answer != nil && sameAnswer(answer, c.answer) {
		return nil
	}

	output := bytes.NewBuffer(c.output[:0])
	e := codec.NewEncoder(output, msgpack)
	err := e.Encode(errorText)
	if err == nil {
		err = e.Encode(r.Response)
	}
	c.answer = answer
	c.output = output.Bytes()
	return err
}

// sameAnswer reports whether b, which may be nil, has the same encoding as a.
func sameAnswer(a, b *raft.AppendEntriesResponse) bool {
	return b != nil && a.Term == b.Term && a.LastLog == b.LastLog && a.Success == b.Success &&
		a.NoRetryBackoff == b.NoRetryBackoff &&
		a.ProtocolVersion == b.ProtocolVersion && bytes.Equal(a.ID, b.ID) && bytes.Equal(a.Addr, b.Addr)
}
