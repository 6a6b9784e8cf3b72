package consensus

import (
	"context"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// steadyLeader is a Member that leads every term.
type steadyLeader struct{ follower }

func (steadyLeader) MayWait(raft.ServerID, uint64) bool { return true }

// pipeNetwork hands the test the far end of each connection, and discards what is sent to it.
type pipeNetwork struct {
	noNetwork
	dialed chan net.Conn
}

func (n pipeNetwork) Dial(context.Context, string) (net.Conn, error) {
	near, far := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, far) }()
	n.dialed <- far
	return near, nil
}

// leaderOnPipes returns a leader's transport, and the far ends of the connections that it dials.
func leaderOnPipes(t *testing.T) (*Transport, <-chan net.Conn) {
	network := pipeNetwork{noNetwork{make(chan struct{})}, make(chan net.Conn, 10)}
	tr := NewTransport(TransportConfig{
		Self:       "a",
		Member:     steadyLeader{},
		Timeout:    time.Minute,
		RaftLogger: hclog.NewNullLogger(),
		Logger:     slog.New(slog.DiscardHandler),
	})
	tr.Open(network, inMemoryLog(t, raft.NewInmemStore()))
	t.Cleanup(func() {
		require.NoError(t, tr.Close())
		close(network.closed)
	})
	return tr, network.dialed
}

// beginRound requests a heartbeat to the follower "b". confirmed reports whether the follower has
// accepted one that was sent since.
func beginRound(tr *Transport) (confirmed func() bool) {
	before := Ack{Number: tr.Acks.Latest()}
	tr.Probe([]raft.Server{{ID: "b", Address: "b"}}, 1)
	synctest.Wait()
	return func() bool { return tr.Acks.acceptedAfter("b", before) }
}

func answerHeartbeat(t *testing.T, follower net.Conn, success bool) {
	t.Helper()
	_, err := follower.Write(encodedAnswer(t, raft.RPCResponse{Response: &raft.AppendEntriesResponse{Success: success}}))
	require.NoError(t, err)
	synctest.Wait()
}

// Each reply confirms only its own round and earlier ones. Rounds beyond the limit share the next
// heartbeat.
func TestOverlappingProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, dialed := leaderOnPipes(t)
		var rounds []func() bool
		for range maxProbes + 3 {
			rounds = append(rounds, beginRound(tr))
		}
		follower := <-dialed
		for reply := range maxProbes + 1 {
			answerHeartbeat(t, follower, true)
			for round, confirmed := range rounds {
				if want := round <= reply || reply == maxProbes; confirmed() != want {
					t.Fatalf("after reply %d, round %d is confirmed: %v, want %v", reply, round, !want, want)
				}
			}
		}
	})
}

// A heartbeat that is lost with an old connection is repeated. On a new connection, its failure
// makes the follower unreachable.
func TestProbeFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, dialed := leaderOnPipes(t)
		confirmed := beginRound(tr)
		want := func(after string, isConfirmed, unreachable bool) {
			t.Helper()
			synctest.Wait()
			if confirmed() != isConfirmed || tr.Unreachable("b") != unreachable {
				t.Errorf("after %s: confirmed %v and unreachable %v, want %v and %v",
					after, confirmed(), tr.Unreachable("b"), isConfirmed, unreachable)
			}
		}
		follower := <-dialed
		answerHeartbeat(t, follower, false)
		want("a rejection", false, false)

		confirmed = beginRound(tr)
		require.NoError(t, follower.Close())
		follower = <-dialed
		answerHeartbeat(t, follower, true)
		want("a lost connection", true, false)

		confirmed = beginRound(tr)
		require.NoError(t, follower.Close())
		require.NoError(t, (<-dialed).Close())
		want("two lost connections", false, true)
	})
}
