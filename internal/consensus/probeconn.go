package consensus

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
)

const (
	// A read waits between one and two times probeWait for the followers that it probed, and then
	// falls back to asking all voters. That wait cannot be canceled.
	probeWait = time.Millisecond
	// probeWriteTimeout limits a write. A write can block only on an unbuffered transport, because
	// all earlier heartbeats have been replied to.
	probeWriteTimeout = 50 * time.Millisecond
	// maxProbeAnswer limits the size of a reply, in bytes.
	maxProbeAnswer = 16 << 10
	// rpcAppendEntries is the type byte of an AppendEntries in raft's transport (net_transport.go).
	rpcAppendEntries = 0
)

// msgpack is the encoding of raft's transport.
var msgpack = func() *codec.MsgpackHandle {
	h := new(codec.MsgpackHandle)
	h.TimeNotBuiltin = true
	return h
}()

var errNotFollowing = errors.New("the heartbeat was not accepted")

// probeConn is the leader's end of a probe connection, which carries only the heartbeats that
// confirm leadership for reads; see [probePool]. It has at most one heartbeat in flight, so each
// reply belongs to the latest heartbeat. It must be closed after any error except a timeout of
// receive. It is not safe for concurrent use.
type probeConn struct {
	net.Conn

	renewDeadlinesAt time.Time // when the deadlines have to be set again
	request          []byte    // the encoded heartbeat for sent.Term
	sent             Ack       // the latest heartbeat
	input            []byte    // the bytes of its reply received so far
	lastReply        []byte    // the last successful reply; an identical reply skips decoding
}

// send writes a heartbeat for heartbeat.Term, and remembers it as the request in flight.
func (c *probeConn) send(header raft.RPCHeader, heartbeat Ack) error {
	if c.request == nil || c.sent.Term != heartbeat.Term || c.sent.binding != heartbeat.binding {
		request, err := encodeHeartbeat(header, heartbeat)
		if err != nil {
			return err
		}
		c.request = request
	}
	c.sent = heartbeat

	if !heartbeat.Sent.Before(c.renewDeadlinesAt) { // reuse recent deadlines: setting a deadline may wake a thread
		c.renewDeadlinesAt = heartbeat.Sent.Add(probeWait)
		readDeadline := c.renewDeadlinesAt.Add(probeWait)
		writeDeadline := heartbeat.Sent.Add(probeWriteTimeout)
		if err := errors.Join(c.SetReadDeadline(readDeadline), c.SetWriteDeadline(writeDeadline)); err != nil {
			return err
		}
	}

	_, err := c.Write(c.request)
	return err
}

// extendDeadline gives the pending reply more time.
func (c *probeConn) extendDeadline(timeout time.Duration) error {
	c.renewDeadlinesAt = time.Time{} // the next send restores the short deadline
	return c.SetReadDeadline(time.Now().Add(sched.Extend(timeout)))
}

// receive waits for the reply, and returns the Ack of the heartbeat if the follower accepted it. It
// can be called again after a timeout.
func (c *probeConn) receive() (Ack, error) {
	for {
		c.input = slices.Grow(c.input, 256)
		n, err := c.Read(c.input[len(c.input):cap(c.input)])
		c.input = c.input[:len(c.input)+n]
		if err != nil {
			return Ack{}, err
		}

		sameAsLastReply := n > 0 && bytes.Equal(c.input, c.lastReply)
		if !sameAsLastReply {
			err := checkAnswer(c.input)
			incomplete := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			if incomplete && len(c.input) < maxProbeAnswer {
				continue
			}
			if err != nil {
				return Ack{}, err
			}
			c.lastReply = append(c.lastReply[:0], c.input...)
		}

		c.input = c.input[:0]
		return c.sent, nil
	}
}

// checkAnswer returns an error unless b is exactly one successful reply in the encoding of raft's
// transport.
func checkAnswer(b []byte) error {
	d := codec.NewDecoderBytes(b, msgpack)
	accepted, _, err := decodeAnswer(d)
	if err == nil && (!accepted || d.NumBytesRead() != len(b)) {
		return errNotFollowing
	}
	return err
}

// encodeHeartbeat returns a heartbeat in the encoding of raft's transport.
func encodeHeartbeat(header raft.RPCHeader, heartbeat Ack) ([]byte, error) {
	request := bytes.NewBuffer([]byte{rpcAppendEntries})
	args := &raft.AppendEntriesRequest{RPCHeader: header, Term: heartbeat.Term}
	args.Leader = heartbeat.mark() //nolint:staticcheck // see markIfBusy
	err := codec.NewEncoder(request, msgpack).Encode(args)
	return request.Bytes(), err
}

// decodeAnswer decodes the reply to a heartbeat. errorText is the follower's error, if any.
func decodeAnswer(d *codec.Decoder) (accepted bool, errorText string, err error) {
	var answer raft.AppendEntriesResponse
	if err = d.Decode(&errorText); err == nil {
		err = d.Decode(&answer)
	}
	return err == nil && errorText == "" && answer.Success, errorText, err
}
