// Package cliffs tests one invariant: independent calls never wait for each other's round trips, and
// a convenience is never much slower than the plain calls that it replaces. The clock is fake, so
// the tests count round trips, not CPU time. docs/limits.md lists the exceptions.
package cliffs_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// oneWay is the delay of each network link, also of a client's.
const oneWay = 20 * time.Millisecond

// atFollowerAndByDial runs a test on three distant members with the default timeouts: with a
// follower's handle, and with a new client of that follower.
func atFollowerAndByDial(t *testing.T, test func(*testing.T, *skifftest.Cluster, *skiff.DB)) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, via := range []string{"follower", "Dial"} {
		t.Run(via, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 0 }))
				db := c.DB(follower(c))
				if via == "Dial" {
					var err error
					db, err = skiff.Dial(t.Context(), []string{c.Address(follower(c))}, skiff.DialOptions{Transport: c.Transport("app")})
					require.NoError(t, err)
					defer db.Close()
				}
				c.SetLinks(skifftest.Link{Delay: oneWay})
				test(t, c, db)
			})
		})
	}
}

func follower(c *skifftest.Cluster) int { return (c.WaitLeader() + 1) % 3 }
