package consensus

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// scriptedConn returns its input in chunks of a fixed size, and records all writes.
type scriptedConn struct {
	net.Conn
	input  *bytes.Reader
	piece  int
	output bytes.Buffer
}

func (c *scriptedConn) Read(b []byte) (int, error)     { return c.input.Read(b[:min(len(b), c.piece)]) }
func (c *scriptedConn) Write(b []byte) (int, error)    { return c.output.Write(b) }
func (*scriptedConn) SetReadDeadline(time.Time) error  { return nil }
func (*scriptedConn) SetWriteDeadline(time.Time) error { return nil }

func encodedHeartbeat(t testing.TB) []byte {
	conn := new(scriptedConn)
	require.NoError(t, (&probeConn{Conn: conn}).send(
		raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("a"), Addr: []byte("a")},
		Ack{Term: 3},
	))
	return conn.output.Bytes()
}

func encodedAnswer(t testing.TB, r raft.RPCResponse) []byte {
	var follower heartbeatConn
	require.NoError(t, follower.encode(r))
	return follower.output
}

// Only a successful reply counts, however it is split into chunks.
func FuzzProbeAnswer(f *testing.F) {
	f.Add(encodedAnswer(f, raft.RPCResponse{Response: &raft.AppendEntriesResponse{Term: 3, Success: true}}), uint8(0))
	f.Add(encodedAnswer(f, raft.RPCResponse{Response: &raft.AppendEntriesResponse{Term: 4}}), uint8(200))
	f.Add(encodedAnswer(f, raft.RPCResponse{Response: &raft.AppendEntriesResponse{Success: true}, Error: io.EOF}), uint8(7))
	f.Fuzz(func(t *testing.T, input []byte, piece uint8) {
		_, err := (&probeConn{Conn: &scriptedConn{input: bytes.NewReader(input), piece: int(piece) + 1}}).receive()
		var failure string
		var answer raft.AppendEntriesResponse
		d := codec.NewDecoder(bytes.NewReader(input), msgpack) // decode like raft's transport
		success := d.Decode(&failure) == nil && d.Decode(&answer) == nil && failure == "" && answer.Success
		if err == nil && !success || err != nil && checkAnswer(input) == nil && len(input) < maxProbeAnswer {
			t.Errorf("receive returns %v, and raft finds success: %v", err, success)
		}
	})
}

// A heartbeatConn replies to a heartbeat itself, and passes any other input to raft's transport
// unchanged.
func FuzzHeartbeatConn(f *testing.F) {
	heartbeat := encodedHeartbeat(f)
	f.Add(heartbeat)
	f.Add(heartbeat[:len(heartbeat)-1])
	f.Add(append(bytes.Clone(heartbeat), heartbeat...))

	f.Fuzz(func(t *testing.T, input []byte) {
		transport, handled := &Transport{ctx: t.Context()}, 0
		handle := func(rpc raft.RPC) {
			handled++
			if !isHeartbeat(rpc.Command.(*raft.AppendEntriesRequest)) {
				t.Errorf("%+v is no heartbeat", rpc.Command)
			}
			rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		}
		transport.handleHeartbeat.Store(&handle)

		conn := &scriptedConn{input: bytes.NewReader(input), piece: len(input)}
		var passed bytes.Buffer
		passed.Grow(len(input) + bytes.MinRead)
		if _, err := passed.ReadFrom(&heartbeatConn{Conn: conn, t: transport, answers: make(chan raft.RPCResponse, 1)}); err != nil {
			t.Fatal(err)
		}

		answered := handled == 1 && passed.Len() == 0 && checkAnswer(conn.output.Bytes()) == nil
		untouched := handled == 0 && bytes.Equal(passed.Bytes(), input) && conn.output.Len() == 0
		if !answered && (!untouched || bytes.Equal(input, heartbeat)) {
			t.Errorf("%d heartbeats handled, %x passed on, %x answered; "+
				"want either one heartbeat answered, or other input passed on unchanged",
				handled, passed.Bytes(), conn.output.Bytes())
		}
	})
}
