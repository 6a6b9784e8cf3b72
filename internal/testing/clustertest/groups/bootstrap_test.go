package groups_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// restart stops the nodes of a machine, and opens its port anew. Unlike the first port at a simulated
// address, this one listens before a group bootstraps.
func (m *machines) restart(machine int, groups ...string) {
	m.t.Helper()
	for _, group := range groups {
		m.stop(m.ports[machine].Address(group))
	}
	require.NoError(m.t, m.ports[machine].Close())

	address := m.ports[machine].Address("")
	port, err := skiff.NewNetwork(address, skiff.NetworkOptions{Transport: m.net.Host(address)})
	require.NoError(m.t, err)
	m.ports[machine] = port
}

func TestGroupsListenTogether(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 1, nil)
		m.restart(0)

		start := time.Now()
		for i := range 10 {
			require.NoError(t, m.start(0, fmt.Sprint("g", i), nil).WaitReady(clustertest.Context(t)))
		}
		if took := time.Since(start); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("ten groups are ready after %v, want 3 to 4 s", took)
		}
	})
}

// The first node of a grown group returns without data, on a port that has long been open.
func TestWipedGroupDoesNotBootstrap(t *testing.T) {
	for name, lose := range map[string]func(*machines){
		"the port remembers the call": func(m *machines) {
			m.restart(0, "orders")
			time.Sleep(10 * time.Second)
			m.net.Partition(m.net.Hosts(), m.net.Hosts()[1:]) // no further call arrives
		},
		"the node restarts at once": func(m *machines) { m.stop(m.addresses("orders")[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				m := newMachines(t, 3, nil)
				m.start(0, "orders", nil)
				for i := 1; i < 3; i++ {
					joiner := m.start(i, "orders", func(o *skiff.Options) { o.Join = m.addresses("orders") })
					require.NoError(t, joiner.WaitReady(clustertest.Context(t)))
				}

				lose(m)
				node := m.start(0, "orders", nil)
				if err := node.WaitReady(clustertest.Context(t)); !errors.Is(err, skiff.ErrPeersDisagree) {
					t.Errorf("got %v, want ErrPeersDisagree", err)
				}
				require.NoError(t, m.start(0, "other", nil).WaitReady(clustertest.Context(t)))
			})
		})
	}
}

// Each machine restarts in turn with one more group, while the old group keeps serving. If a machine
// is down, the others are the initial members, and it joins later.
func TestAddGroupByRollingRestarts(t *testing.T) {
	testmode.OnlyFull(t)
	for _, test := range []struct{ machines, running int }{{3, 3}, {5, 4}} {
		t.Run(fmt.Sprint(test.running, " of ", test.machines), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				m, dir := newMachines(t, test.machines, nil), t.TempDir()
				start := func(i int, group string, initial int) *skiff.Node {
					return m.start(i, group, func(o *skiff.Options) {
						o.InMemory, o.Dir = false, fmt.Sprintf("%s/%d/%s", dir, i, group)
						o.Peers, o.Join = m.addresses(group)[:initial], m.addresses(group)
					})
				}
				waitReady := func(group string, machines int) {
					for _, address := range m.addresses(group)[:machines] {
						require.NoError(t, m.nodes[address].WaitReady(clustertest.Context(t)))
					}
				}

				for i := range test.machines {
					start(i, "old", test.machines)
				}
				waitReady("old", test.machines)
				for i := test.running; i < test.machines; i++ {
					m.restart(i, "old")
				}

				var added *skiff.Node
				for i := range test.running {
					if added != nil && added.Stats().ClusterID != "" {
						t.Fatalf("the group has bootstrapped with %d of %d machines", i, test.running)
					}
					m.restart(i, "old")
					added = start(i, "new", test.running)
					clustertest.MustPut(t, start(i, "old", test.machines).DB(), "k", "v")
					time.Sleep(time.Minute)
				}
				waitReady("new", test.running)
				clustertest.MustPut(t, added.DB(), "k", "new")

				for i := test.running; i < test.machines; i++ {
					start(i, "new", test.running)
				}
				waitReady("new", test.machines)
				for _, address := range m.addresses("new") {
					clustertest.WantValue(t, m.nodes[address].DB(), "k", "new")
				}
			})
		})
	}
}
