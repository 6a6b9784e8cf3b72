// Package sockets opens TCP and unix socket listeners and connections by multiaddr. It is the
// default Transport of nodes and clients.
//
// A killed process leaves its unix socket file behind. Listen removes such a stale file. It never
// removes a socket on which a process accepts connections, or a file that is not a socket.
package sockets

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// keepAlive is how long a connection may be idle until the kernel probes it.
const keepAlive = 15 * time.Second

// Transport implements skiff.Transport. The zero value is ready for use, and is safe for concurrent
// use.
type Transport struct{}

// Listen opens a listener. ctx limits only the call, not the listener's lifetime.
func (t Transport) Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	network, host, err := dialArgs(address)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	// listen on all interfaces, with IPv4 and IPv6 where available
	if network != "unix" && manet.IsIPUnspecified(address) {
		_, port, err := net.SplitHostPort(host)
		if err != nil {
			return nil, fmt.Errorf("listen on %s: %w", address, err)
		}
		network, host = "tcp", ":"+port
	}

	l, err := t.listen(ctx, network, host) // its error already names the address
	if network == "unix" && errors.Is(err, syscall.EADDRINUSE) {
		if err = t.removeStaleSocket(ctx, host); err == nil {
			l, err = t.listen(ctx, network, host)
		}
	}
	return l, err
}

// Dial connects to address. It looks up a host name on each call, and uses the last known IP
// addresses while the name servers are unresponsive.
func (t Transport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	network, host, err := dialArgs(address)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", address, err)
	}
	return t.dial(ctx, network, host) // its error names the host
}

// listen opens a listener, and retries for up to 200 ms if a TCP port is in use. Between fork and
// exec, a child of this process holds copies of all sockets, including a listener that this process
// has since closed.
func (Transport) listen(ctx context.Context, network, host string) (l net.Listener, err error) {
	lc := net.ListenConfig{KeepAlive: keepAlive}
	for range 20 {
		l, err = lc.Listen(ctx, network, host)
		if network == "unix" || !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
		if !syncutil.Sleep(ctx, 10*time.Millisecond) {
			return nil, err
		}
	}
	return l, err
}

// dialArgs translates a multiaddr into the arguments of package net, which resolves names.
func dialArgs(address multiaddr.Multiaddr) (network, host string, err error) {
	network, host, err = manet.DialArgs(address)
	if err != nil {
		return "", "", err
	}
	switch network {
	case "tcp", "tcp4", "tcp6", "unix":
		return network, host, nil
	}
	return "", "", fmt.Errorf("neither TCP nor a unix socket: %w", errors.ErrUnsupported)
}

// removeStaleSocket removes the socket file of a killed process, and fails if a live process
// accepts connections on it. Two processes that call it concurrently could remove each other's
// socket. The data directory's lock prevents that for two starts of the same node.
func (t Transport) removeStaleSocket(ctx context.Context, path string) error {
	conn, err := t.dial(ctx, "unix", path)
	if err == nil {
		_ = conn.Close()
		return syscall.EADDRINUSE
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // its owner has just removed it
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("%w, maybe by a stale socket: %w", syscall.EADDRINUSE, err)
	}

	// Dialing a regular file also fails with ECONNREFUSED, and such a file must not be removed.
	info, err := os.Lstat(path)
	if err == nil && info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s is not a socket: %w", path, syscall.EADDRINUSE)
	}
	if err == nil {
		err = os.Remove(path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
