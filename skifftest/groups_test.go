package skifftest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A machine fault affects the nodes of all groups on that machine. A fault of one node or its disk
// affects no other node.
func TestGroupsShareMachines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		groups := skifftest.NewGroups(t, 3, []string{"customers", ""})
		customers, other := groups[0], groups[1]
		if customers.Address(0) != other.Address(0)+"/http-path/customers" {
			t.Errorf("the addresses are %s and %s, want the first to be the second with /http-path/customers",
				customers.Address(0), other.Address(0))
		}

		for _, c := range groups {
			require.NoError(t, c.Client().Put([]byte("group"), []byte(c.Address(0)), nil))
		}

		want := func(what string, ofCustomers, ofOther bool) {
			t.Helper()
			time.Sleep(time.Second) // time for a node to notice a fault
			for i, up := range []bool{ofCustomers, ofOther} {
				n := groups[i].Node(1)
				if runs := n != nil && n.Err() == nil && n.Stats().Ready; runs != up {
					t.Errorf("%s: node 1 of %q works: %t, want %t", what, groups[i].Address(1), runs, up)
				}
			}
		}

		undisturbed := other.Node(1)
		customers.Stop(1)
		want("stopped", false, true)
		customers.Restart(1)
		want("restarted", true, true)

		customers.FillDisk(1)
		require.NoError(t, customers.Client().Put([]byte("k"), nil, nil))
		want("full disk", false, true)
		customers.HealDisk(1)
		customers.Restart(1)
		want("disk with space", true, true)
		if other.Node(1) != undisturbed {
			t.Error("the other node was restarted")
		}

		other.Kill(1)
		want("killed", false, false)
		customers.Restart(1)
		want("restarted after a crash", true, true)

		other.Pause(1)
		want("paused", false, false)
		customers.Resume(1)
		want("resumed", true, true)

		other.Partition([]int{0, 2}, []int{1})
		want("cut off", false, false)
		customers.Heal()
		want("healed", true, true)

		customers.Stop(1)
		other.Kill(1)
		other.Restart(1)
		want("restarted, and stopped before", false, true)

		customers.Restart(1)
		customers.Settle(1)
		for _, c := range groups {
			c.WantSame()
			if got, err := c.DB(1).Get([]byte("group"), nil); err != nil || string(got) != c.Address(0) {
				t.Errorf("%s has %s, %v, want its own address", c.Address(0), got, err)
			}
		}
	})
}
