package client

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// blackHole is a transport whose dials never complete.
type blackHole struct{}

func (blackHole) Dial(ctx context.Context, _ multiaddr.Multiaddr) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// If the faster node does not catch up, the client stays. A read that was held back meanwhile keeps
// its result, and has waited no longer than a typical read.
func TestClientStaysUnlessNewNodeCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, fast, typical = "/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.2/tcp/1", 200 * time.Millisecond
		c := New(Config{Nodes: []string{slow, fast}, Transport: blackHole{}, Timeout: time.Minute})
		defer c.Close()
		for i := range c.pace.took {
			c.pace.took[i].Store(int64(typical))
		}
		c.Go(func(ctx context.Context) { c.moveTo(ctx, fast, slow) })
		synctest.Wait()

		begun, attempts := time.Now(), 0
		err := c.readWithFailover(t.Context(), protocol.StaleReads, func(context.Context, string) error { attempts++; return nil })
		took := time.Since(begun)

		if err != nil || attempts != 1 {
			t.Errorf("got %v after %d attempts, want success after 1", err, attempts)
		}
		if took != typical {
			t.Errorf("the read took %v, want the typical %v", took, typical)
		}
		if node := c.Node(); node != slow {
			t.Errorf("the client uses %s, want it to stay at %s", node, slow)
		}
	})
}
