package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/skiffdb/skiff"
)

func init() { generators["fenced"] = writeFencedWrites }

// writeFencedWrites makes two writes that never arrive, and a third that fences them. It stores their
// tokens.
func writeFencedWrites(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	network := new(lossyTransport)
	db, err := skiff.Dial(ctx, []string{node.Address()}, skiff.DialOptions{Transport: network})
	if err != nil {
		return err
	}
	if err := put(db, "k", "opens the session"); err != nil {
		return err
	}

	network.losing.Store(true)
	for _, name := range []string{"resolved", "retried"} {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		err := put(db.WithContext(short), "k", "lost")
		cancel()

		lost, _ := errors.AsType[*skiff.Error](err)
		if !errors.Is(err, skiff.ErrUnknownOutcome) {
			return fmt.Errorf("the write has a known outcome: %w", err)
		}
		s.facts[name] = lost.Token
	}

	network.losing.Store(false)
	return put(db, "k", "later")
}

// lossyTransport is TCP for a client. It can discard what the client sends.
type lossyTransport struct {
	skiff.Transport // a client does not listen
	losing          atomic.Bool
}

func (t *lossyTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := new(manet.Dialer).DialContext(ctx, address)
	if err != nil {
		return nil, err
	}
	return lossyConn{Conn: conn, losing: &t.losing}, nil
}

type lossyConn struct {
	net.Conn
	losing *atomic.Bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	if c.losing.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
