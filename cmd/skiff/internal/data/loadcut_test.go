package data_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/skifftest"
)

// tcpProxy is a transport that still accepts connections once its nodes are down, and closes them.
type tcpProxy struct {
	skiff.Transport

	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

func (p *tcpProxy) fail() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = true
	for _, c := range p.conns {
		_ = c.Close()
	}
}

func (p *tcpProxy) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := p.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.down {
		p.conns = append(p.conns, c)
		return c, nil
	}

	_ = c.Close()
	client, server := net.Pipe()
	go func() {
		_, _ = server.Read(make([]byte, 64<<10)) // the client's first message
		_ = server.Close()
	}()
	return client, nil
}

// The nodes die later in each run, so that each request of the load fails once.
func TestLoadBehindAProxyNeverSucceedsWithoutItsKeys(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		s.write("a=1", "b=2")
		s.want(0, "", "dump", "")
		const delay = time.Millisecond
		s.SetLinks(skifftest.Link{Delay: delay})

		for start, finished := delay/2, false; !finished; start += 2 * delay {
			s.write("a", "b")
			proxy := &tcpProxy{Transport: s.Transport("cli")}
			outage := time.AfterFunc(start, proxy.fail)
			r := clitest.RunOn(s.t.Context(), skiff.DialOptions{Transport: proxy, TLS: s.TLS("cli")}, nil,
				"load", s.backup, "--node", s.Address(0), "--timeout", "1s")

			finished = outage.Stop()
			if (r.Code == 0 || finished) && !strings.Contains(r.Stderr, "loaded 2 records") {
				s.t.Fatalf("with an outage after %v: got %+v, want an error or both records", start, r)
			}
		}
	})
}
