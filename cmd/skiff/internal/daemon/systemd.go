package daemon

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Messages for the service manager, see sd_notify(3).
const (
	ServiceReady         = "READY=1"
	ServiceStopping      = "STOPPING=1"
	ServiceExtendTimeout = "EXTEND_TIMEOUT_USEC=60000000" // allow another minute for the start
)

// WhileCatchingUp checks the node every ten seconds until ctx is done, and calls extend if the node
// has made progress. Without it, systemd would repeatedly kill a node that needs longer than
// TimeoutStartSec to catch up.
func WhileCatchingUp(ctx context.Context, node ProbeTarget, extend func()) {
	last := progressOf(node)
	for range syncutil.Every(ctx, 10*time.Second) {
		if now := progressOf(node); now != last {
			last = now
			extend()
		}
	}
}

// progressOf returns the counters that advance while a node catches up.
func progressOf(node ProbeTarget) (p struct {
	applied  uint64
	received int64
}) {
	s := node.Stats()
	p.applied = s.AppliedIndex
	for _, t := range s.SnapshotTransfers {
		if t.Receiving {
			p.received += t.Bytes
		}
	}
	return p
}

// NotifyService sends a message to systemd, if systemd started the process with Type=notify.
func NotifyService(e *cli.Env, message string) {
	name := e.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	if err := sendDatagram(name, message); err != nil {
		fmt.Fprintf(e.Stderr, "skiff: cannot send %s to systemd: %v\n", message, err)
	}
}

// sendDatagram sends message to a unix socket. A name that starts with @ is in the abstract
// namespace.
func sendDatagram(name, message string) error {
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	_, err = c.Write([]byte(message))
	return err
}
