package network_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// Peers gives the same reason for a frozen member, whether a request, a ping or a handshake times out.
func TestPeersNamesFrozenMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		frozen := (leader + 1) % 3
		_, err := c.Node(leader).Peers(t.Context()) // opens the connections
		require.NoError(t, err)
		time.Sleep(777 * time.Millisecond) // so that requests and pings do not time out together

		c.Pause(frozen)
		defer c.Resume(frozen)

		for call := range 8 {
			peers, err := c.Node(leader).Peers(t.Context())
			require.NoError(t, err)
			for _, p := range peers {
				if !p.Connected && !strings.Contains(p.Error, "unresponsive") {
					t.Errorf("call %d: got %q, want an unresponsive node", call, p.Error)
				}
			}
			if !slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return !p.Connected }) {
				t.Errorf("call %d: all members are connected, want one that is not", call)
			}
		}
	})
}
