//go:build js

package main

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
)

// offlineSwitch is a transport that simulates a network outage in one tab, for the checkbox
// "Offline". A real page does not need it.
type offlineSwitch struct {
	skiff.Transport

	mu         sync.Mutex      // guards the fields below
	online     context.Context // canceled while the tab is offline
	disconnect context.CancelFunc
}

func newOfflineSwitch(t skiff.Transport) *offlineSwitch {
	online, disconnect := context.WithCancel(context.Background())
	return &offlineSwitch{Transport: t, online: online, disconnect: disconnect}
}

func (s *offlineSwitch) setOffline(offline bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disconnect()
	if !offline {
		s.online, s.disconnect = context.WithCancel(context.Background())
	}
}

func (s *offlineSwitch) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	s.mu.Lock()
	online := s.online
	s.mu.Unlock()
	if online.Err() != nil {
		return nil, errors.New("this tab is offline")
	}

	conn, err := s.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(online, func() { _ = conn.Close() })
	return conn, nil
}
