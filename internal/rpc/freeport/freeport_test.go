package freeport_test

import (
	"fmt"
	"net"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// All returned ports accept a listener, and stay reserved while no listener is open.
func TestFind(t *testing.T) {
	found := map[int]bool{}
	// Without the reservation, 600 ports would include duplicates.
	for range 6 {
		ports, err := freeport.Find(100)
		require.NoError(t, err)
		for _, port := range ports {
			if found[port] {
				t.Fatalf("port %d was found before", port)
			}
			found[port] = true
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			require.NoError(t, err)
			require.NoError(t, l.Close())
		}
	}
}
