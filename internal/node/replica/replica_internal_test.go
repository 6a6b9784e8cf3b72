package replica

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
)

// If another node is elected, a request to the former leader fails with ErrNoLeader, not with
// context.Canceled.
func TestRequestFailsWhenLeaderChanges(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	conn := rpc.NewConn(near, rpc.MaxRequests, errs.ContextError)
	defer conn.Close()
	epoch, elected := context.WithCancel(t.Context())
	ctx, cancel := untilLeaderChanges(t.Context(), epoch)
	defer cancel()
	go func() {
		_, _ = far.Read(make([]byte, 1)) // wait for the request's first byte
		elected()
	}()
	if _, err := conn.Call(ctx, protocol.MethodPropose, nil); !errors.Is(err, errs.ErrNoLeader) || errors.Is(err, context.Canceled) {
		t.Errorf("when another node leads: got %v, want ErrNoLeader without context.Canceled", err)
	}
}

func TestCommitmentEncoding(t *testing.T) {
	c := commitment{term: 3}
	c.entry.Index, c.entry.Term = 1, 2
	got, err := decodeCommitment(c.encode())
	if err != nil || got != c {
		t.Errorf("%+v, %v, want %+v", got, err, c)
	}
	if _, err := decodeCommitment(c.encode()[1:]); err == nil {
		t.Error("a truncated encoding was accepted")
	}
}
