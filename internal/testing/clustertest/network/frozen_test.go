package network_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A node closes its connection to a frozen member. Peers reports the reason for that.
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
		var got string
		for range 5 {
			peers, err := c.Node(leader).Peers(t.Context())
			require.NoError(t, err)
			for _, p := range peers {
				got += p.Error + "\n"
			}
		}
		if strings.Contains(got, "closed") || !strings.Contains(got, "unresponsive") {
			t.Errorf("got these errors, want an unresponsive node and no closed connection:\n%s", got)
		}
	})
}
