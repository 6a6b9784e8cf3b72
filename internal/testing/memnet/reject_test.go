package memnet_test

import (
	"errors"
	"syscall"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestReject(t *testing.T) {
	n, address := memnet.New(), multiaddr.StringCast("/dns/a/tcp/1")
	l, err := n.Host("a").Listen(t.Context(), address)
	require.NoError(t, err)
	defer l.Close()
	rejected, err := n.Host("b").Dial(t.Context(), address)
	require.NoError(t, err)
	other, err := n.Host("c").Dial(t.Context(), address)
	require.NoError(t, err)

	n.Reject("a", "b")
	if _, err := rejected.Write([]byte("x")); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("write: got %v, want a reset", err)
	}
	if _, err := n.Host("b").Dial(t.Context(), address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial: got %v, want a refusal", err)
	}
	write(t, other, "still here")

	n.Heal()
	_, err = n.Host("b").Dial(t.Context(), address)
	require.NoError(t, err)
}
