package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A read that loses its connection, before or after the request was sent, returns
// errs.ErrUnreachable.
func TestReadWithoutReplyIsUnreachable(t *testing.T) {
	for _, lost := range []error{wire.ErrConnLost, wire.ErrNotSent} {
		c := New(Config{Nodes: []string{"node"}, Pinned: true, RetryWait: time.Millisecond, RetryCount: 2})
		defer c.Close()
		attempts := 0
		err := c.withFailover(t.Context(), func(context.Context, string) error {
			if attempts++; attempts > 1 {
				return errs.ErrUnreachable // less informative than the first error
			}
			return fmt.Errorf("%w: %w", lost, syscall.ECONNRESET)
		})
		if !errors.Is(err, errs.ErrUnreachable) || attempts != 3 {
			t.Errorf("got %v after %d attempts, want ErrUnreachable after 3: the first, and RetryCount more", err, attempts)
		}
	}
}

// expiresWithConn is a context whose Err reports a timeout once a connection has failed. Its Done
// channel stays open.
type expiresWithConn struct {
	context.Context
	conn *rpc.Conn
}

func (c expiresWithConn) Err() error {
	if c.conn.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// A read in a view returns the context's error if the context expires and the connection fails at
// the same time.
func TestViewReadWithEndedContextAndLostConnection(t *testing.T) {
	near, far := net.Pipe()
	conn := rpc.NewConn(near, rpc.MaxRequests, errs.ContextError)
	defer conn.Close()
	go func() {
		_, _ = far.Read(make([]byte, 1)) // wait for the request
		_ = far.Close()
	}()
	c := New(Config{Nodes: []string{"node"}, Pinned: true})
	defer c.Close()
	v := &View{client: c, node: "node", conn: conn}
	_, _, err := v.Get(expiresWithConn{t.Context(), conn}, []byte("k"), nil)
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, wire.ErrConnLost) {
		t.Errorf("%v: want %v, after %v", err, context.DeadlineExceeded, wire.ErrConnLost)
	}
}

// A new member list keeps the configured addresses, the current node and the failover order, and
// drops former members.
func TestLearn(t *testing.T) {
	for _, test := range []struct {
		name                 string
		given, known, answer []string
		pinned               bool
		want                 []string
	}{
		{"new members come last", []string{"a"}, []string{"a"}, []string{"b", "a", "c"}, false, []string{"a", "b", "c"}},
		{"former members go", []string{"a"}, []string{"b", "a", "c", "d"}, []string{"b", "d"}, false, []string{"b", "a", "d"}},
		{"the node in use stays", []string{"a"}, []string{"b", "a"}, []string{"c"}, false, []string{"b", "a", "c"}},
		{"a node without members", []string{"a"}, []string{"a", "b"}, nil, false, []string{"a", "b"}},
		{"pinned", []string{"a"}, []string{"a"}, []string{"a", "b"}, true, []string{"a"}},
	} {
		c := New(Config{Nodes: test.given, Pinned: test.pinned})
		c.nodes = test.known
		c.updateMembers(protocol.ClusterView{Members: test.answer})
		if !slices.Equal(c.nodes, test.want) {
			t.Errorf("%s: %v, want %v", test.name, c.nodes, test.want)
		}
		c.Close()
	}
}

// A node accepts requests shortly before its start is complete, and answers ErrNotRunning.
func TestDialRetriesAtANodeThatIsNotRunningYet(t *testing.T) {
	answer := fmt.Errorf("%w: node: %w", errs.ErrUnreachable, errs.ErrNotRunning)
	if !mayBeStarting([]error{answer}) {
		t.Errorf("got no retry after %q, want one", answer)
	}
}
