package life_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// gate blocks a node's transport or logger while it is shut.
type gate struct{ opened atomic.Pointer[chan struct{}] }

func (g *gate) shut() (open func()) {
	opened := make(chan struct{})
	g.opened.Store(&opened)
	return func() { g.opened.Store(nil); close(opened) }
}

func (g *gate) pass() {
	if opened := g.opened.Load(); opened != nil {
		<-*opened
	}
}

// gatedTransport is a transport whose Dial blocks while the gate is shut, even after its context is
// canceled.
type gatedTransport struct {
	skiff.Transport
	*gate
}

func (t gatedTransport) Dial(ctx context.Context, a multiaddr.Multiaddr) (net.Conn, error) {
	t.pass()
	return t.Transport.Dial(ctx, a)
}

// gatedLog is a log handler that hangs while the gate is shut, like a pipe without a reader.
type gatedLog struct {
	slog.Handler
	*gate
}

func (l gatedLog) Handle(context.Context, slog.Record) error { l.pass(); return nil }
func (l gatedLog) Enabled(context.Context, slog.Level) bool  { return true }
func (l gatedLog) WithAttrs([]slog.Attr) slog.Handler        { return l }

// gated starts a cluster whose transports and loggers can be made to hang.
func gated(t *testing.T) (c *clustertest.Cluster, transport, log *gate) {
	c, transport, log = clustertest.OnDisks(t, 3, clustertest.Seed(t)), &gate{}, &gate{}
	c.ChangeNode = func(_ int, o *skiff.Options) {
		o.Transport = gatedTransport{o.Transport, transport}
		o.Logger = slog.New(gatedLog{slog.DiscardHandler, log})
	}
	for i := range c.Nodes {
		c.Start(i)
	}
	c.WaitReady()
	return c, transport, log
}

// Stop returns when its context expires, no matter which component hangs. The remaining components
// are closed in the background once the hang clears.
func TestStopReturnsWithItsContext(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		name   string
		hang   func(c *clustertest.Cluster, leader int, transport, log *gate) (release func())
		unable bool // the node cannot stop in time
	}{
		{"followers need long for an entry", func(c *clustertest.Cluster, leader int, _, _ *gate) func() {
			c.Net.SetLinks(memnet.Link{Bandwidth: 400 << 10}) // 8 MiB take 20 s
			go func() { _ = c.Node(leader).DB().Put([]byte("large"), payload.Incompressible(8<<20), nil) }()
			return func() { c.Net.SetLinks(memnet.Link{}) }
		}, false},
		{"the disk hangs", func(c *clustertest.Cluster, leader int, _, _ *gate) func() {
			c.Disks[leader].Freeze()
			go func() { _ = c.Node(leader).DB().Put([]byte("k"), nil, nil) }()
			return c.Disks[leader].Thaw
		}, true},
		{"the transport hangs", func(c *clustertest.Cluster, _ int, transport, _ *gate) func() {
			open := transport.shut()
			c.Net.Partition(c.Addrs)
			c.Net.Heal() // closes all connections
			return open
		}, false},
		{"the log hangs", func(_ *clustertest.Cluster, _ int, _, log *gate) func() { return log.shut() }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, transport, log := gated(t)
				leader := c.WaitLeader()
				node := c.Node(leader)
				release := test.hang(c, leader, transport, log)
				time.Sleep(100 * time.Millisecond)

				ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
				defer cancel()
				begun := time.Now()
				err := node.Stop(ctx)
				if took := time.Since(begun); took > 5*time.Second {
					t.Errorf("took %v, want at most 5s", took)
				}
				if test.unable && !errors.Is(err, skiff.ErrStopping) || !test.unable && err != nil {
					t.Errorf("Stop: got %v, want ErrStopping: %v, and otherwise nil", err, test.unable)
				}

				release()
				if err := node.Stop(clustertest.Context(t)); err != nil {
					t.Errorf("Stop after the hang has cleared: %v", err)
				}
			})
		})
	}
}

// A log handler that hangs blocks neither writes nor elections.
func TestBlockedLogger(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _, log := gated(t)
		defer log.shut()()
		for range 3 {
			leader := c.WaitLeader()
			c.WantEverywhere("k", c.Put(leader, "k"))
			c.StopAbruptly(leader)
			time.Sleep(time.Minute) // the other nodes log a lot in this time
			c.WantEverywhere("k", c.Put(c.Follower(), "k"))
			c.Start(leader)
		}
	})
}

// Stop returns when its context is canceled, even long before its deadline.
func TestStopWithCancelledContext(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _, _ := gated(t)
		leader := c.WaitLeader()
		node := c.Node(leader)
		c.Disks[leader].Freeze()
		go func() { _ = node.DB().Put([]byte("k"), nil, nil) }()
		time.Sleep(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		time.AfterFunc(time.Second, cancel)
		begun := time.Now()
		if err := node.Stop(ctx); !errors.Is(err, skiff.ErrStopping) || time.Since(begun) > 6*time.Second {
			t.Errorf("Stop: got %v after %v, want ErrStopping within 6s", err, time.Since(begun))
		}
		c.Disks[leader].Thaw()
		if err := node.Stop(clustertest.Context(t)); err != nil {
			t.Errorf("Stop after the hang has cleared: %v", err)
		}
	})
}

// cancelAfter is a context that reports context.Canceled after Err has been called a given number of
// times.
type cancelAfter struct {
	context.Context
	asked *int
}

func (c cancelAfter) Err() error {
	if *c.asked--; *c.asked < 0 {
		return context.Canceled
	}
	return nil
}

// If Start is canceled between any two of its steps, it closes everything that it has opened, so
// that the next Start works.
func TestStartCanceledAtEachStep(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		for steps, failed := 0, true; failed; steps++ {
			asked := steps
			n := c.NewNode(0)
			err := n.Start(cancelAfter{t.Context(), &asked})
			if failed = err != nil; failed && !errors.Is(err, context.Canceled) {
				t.Fatalf("after %d steps: got %v, want nil or context.Canceled", steps, err)
			}
			if !failed {
				require.NoError(t, n.WaitReady(clustertest.Context(t)))
				require.NoError(t, n.Stop(t.Context()))
			}
			<-n.Done()
		}
	})
}
