package root_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Commands ask whether a node is running only if they cannot reach it either.
func TestNodeThatOnlyTheLeaderCannotReach(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		command string
		after   time.Duration // since the partition; its connections stay open at first
	}{{"wait", 0}, {"wait", 2 * time.Minute}, {"weaken", 2 * time.Minute}} {
		t.Run(fmt.Sprint(test.command, " after ", test.after), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				leader := c.WaitLeader()
				other := (leader + 1) % 3
				node := address.Short(c.Address(other))

				c.Cut(leader, other)
				c.Cut(other, leader)
				time.Sleep(test.after)

				r := runAt(t, c, leader, test.command, node)
				if want := "skiff: partition: " + node + " is running, but"; r.Code != 6 || !strings.HasPrefix(r.Stderr, want) {
					t.Errorf("got %+v, want exit code 6 and %q", r, want)
				}

				c.Kill(other)
				wantHeadline(t, runAt(t, c, leader, test.command, node), 6,
					"cannot reach "+node+": …that the node is running.", "unreachable")
			})
		})
	}
}
