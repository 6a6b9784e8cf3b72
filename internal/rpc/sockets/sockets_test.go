package sockets

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func mustMultiaddr(t *testing.T, s string) multiaddr.Multiaddr {
	t.Helper()
	m, err := multiaddr.NewMultiaddr(s)
	require.NoError(t, err)
	return m
}

// mustListen opens a listener that is closed at the end of the test.
func mustListen(t *testing.T, address multiaddr.Multiaddr) net.Listener {
	t.Helper()
	l, err := Transport{}.Listen(t.Context(), address)
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// wantEcho sends a message from Dial to l and back.
func wantEcho(t *testing.T, l net.Listener, address multiaddr.Multiaddr) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		if conn, err := l.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	defer func() {
		l.Close() // unblocks Accept if Dial has failed
		<-done
	}()

	conn, err := Transport{}.Dial(t.Context(), address)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()

	message := []byte("hello")
	if _, err := conn.Write(message); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadFull(conn, message); err != nil || !bytes.Equal(message, []byte("hello")) {
		t.Errorf("echo: %q, %v; want hello", message, err)
	}
}

func TestTCP(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	for _, host := range []string{"/ip4/127.0.0.1", "/dns4/localhost", "/dns/localhost"} {
		l := mustListen(t, mustMultiaddr(t, host+"/tcp/0"))
		bound, err := manet.FromNetAddr(l.Addr())
		require.NoError(t, err)
		port, err := bound.ValueForProtocol(multiaddr.P_TCP)
		require.NoError(t, err)
		wantEcho(t, l, mustMultiaddr(t, host+"/tcp/"+port))
	}
}

func TestUnix(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	path := filepath.Join(testmode.SocketDir(t), "a.sock")
	address := mustMultiaddr(t, "/unix"+path)
	wantEcho(t, mustListen(t, address), address)
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket file outlives its listener: %v", err)
	}
}

func TestListenRemovesStaleSocket(t *testing.T) {
	path := filepath.Join(testmode.SocketDir(t), "a.sock")
	address := mustMultiaddr(t, "/unix"+path)
	killed := mustListen(t, address).(*net.UnixListener)
	killed.SetUnlinkOnClose(false)
	killed.Close()
	if _, err := os.Lstat(path); err != nil {
		t.Fatal(err)
	}
	wantEcho(t, mustListen(t, address), address)
}

func TestListenFailsWhereAddressIsInUse(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := testmode.SocketDir(t)
	used := mustMultiaddr(t, "/unix"+filepath.Join(dir, "a.sock"))
	l := mustListen(t, used)
	file := filepath.Join(dir, "precious")
	require.NoError(t, os.WriteFile(file, []byte("data"), 0o600))
	for _, address := range []multiaddr.Multiaddr{used, mustMultiaddr(t, "/unix"+file)} {
		l, err := Transport{}.Listen(t.Context(), address)
		if !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("Listen on %s: %v, %v, want address in use", address, l, err)
		}
	}
	if data, err := os.ReadFile(file); err != nil || string(data) != "data" {
		t.Errorf("the file in the way: %q, %v; want it unchanged", data, err)
	}

	probe, err := l.Accept() // the probe from the failed Listen
	require.NoError(t, err)
	probe.Close()
	wantEcho(t, l, used)
}

func TestErrorsNameTheAddress(t *testing.T) {
	refused := filepath.Join(testmode.SocketDir(t), "nobody.sock")
	if _, err := (Transport{}).Dial(t.Context(), mustMultiaddr(t, "/unix"+refused)); err == nil || !strings.Contains(err.Error(), refused) {
		t.Errorf("Dial without a listener: %v, want the address in it", err)
	}
	for _, address := range []multiaddr.Multiaddr{nil, mustMultiaddr(t, "/ip4/127.0.0.1/udp/1"), mustMultiaddr(t, "/ip4/127.0.0.1")} {
		if l, err := (Transport{}).Listen(t.Context(), address); err == nil {
			l.Close()
			t.Errorf("Listen on %v succeeded", address)
		}
		if conn, err := (Transport{}).Dial(t.Context(), address); err == nil {
			conn.Close()
			t.Errorf("Dial of %v succeeded", address)
		}
	}
}

// An unspecified address listens on all interfaces, with both IPv4 and IPv6. In an IPv6-only
// cluster, a literal 0.0.0.0 would be unreachable.
func TestUnspecifiedAddress(t *testing.T) {
	loopback := []string{"/ip4/127.0.0.1"}
	if l, err := (Transport{}).Listen(t.Context(), mustMultiaddr(t, "/ip6/::1/tcp/0")); err == nil {
		l.Close()
		loopback = append(loopback, "/ip6/::1")
	}
	for _, unspecified := range []string{"/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/0"} {
		for _, host := range loopback {
			l := mustListen(t, mustMultiaddr(t, unspecified))
			_, port, err := net.SplitHostPort(l.Addr().String())
			require.NoError(t, err)
			wantEcho(t, l, mustMultiaddr(t, host+"/tcp/"+port))
		}
	}
}
