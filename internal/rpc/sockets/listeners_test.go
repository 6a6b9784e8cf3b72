package sockets

import (
	"errors"
	"net"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestJoin(t *testing.T) {
	var all []net.Listener
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		all = append(all, l)
	}
	joined := Join(all...)

	for _, l := range all {
		dialled, err := net.Dial("tcp", l.Addr().String())
		require.NoError(t, err)
		accepted, err := joined.Accept()
		require.NoError(t, err)
		if accepted.RemoteAddr().String() != dialled.LocalAddr().String() {
			t.Errorf("accepted from %s, want %s", accepted.RemoteAddr(), dialled.LocalAddr())
		}
		if err := errors.Join(accepted.Close(), dialled.Close()); err != nil {
			t.Error(err)
		}
	}

	if err := errors.Join(joined.Close(), joined.Close()); err != nil {
		t.Error(err)
	}
	if _, err := joined.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: %v, want net.ErrClosed", err)
	}
	for _, l := range all {
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%s after Close: %v, want net.ErrClosed", l.Addr(), err)
		}
	}
}
