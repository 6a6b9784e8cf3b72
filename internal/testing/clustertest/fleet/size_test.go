package fleet_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Nonvoters have no business with each other, neither when idle nor in an outage. They all have
// Discover, which lists all pods.
func TestConnectionsAreLinearInTheMembers(t *testing.T) {
	testmode.OnlyFull(t)
	inWorld(t, func(t *testing.T, w *world) {
		const members = 30
		w.addStatefulSet(members)
		w.settle()
		w.run(35*time.Second, nil)

		before := w.dials.Load()
		w.run(time.Minute, nil)
		if dials := w.dials.Load() - before; dials > 20*members {
			t.Errorf("%d members opened %d connections in a minute, want at most %d", members, dials, 20*members)
		}

		voters, _ := w.voters()
		before = w.dials.Load()
		w.locked(func() {
			for _, p := range w.byAddress {
				p.partitionedUntil = time.Now().Add(time.Hour) // their calls may fail
			}
			for _, p := range voters[:2] {
				w.lose(p, time.Minute)
			}
		})
		w.run(3*time.Second, nil)
		if dials := w.dials.Load() - before; dials > 20*members {
			t.Errorf("%d members opened %d connections in three seconds without a quorum, want at most %d",
				members, dials, 20*members)
		}
	})
}

func TestDiscoveringClientsSpread(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := w.addStatefulSet(4)
		w.settle()

		nodesOf := func(addresses []string) map[string]int {
			clients := map[string]int{}
			for range 40 {
				db, err := skiff.Dial(t.Context(), addresses, skiff.DialOptions{
					Discover:  headlessService{w, []*workload{s}},
					Transport: w.net.Host("clients"),
				})
				require.NoError(t, err)
				stats, err := db.NodeStats(t.Context())
				require.NoError(t, err)
				require.NoError(t, db.Close())
				clients[stats.Address]++
			}
			return clients
		}

		if clients := nodesOf(nil); len(clients) < 3 {
			t.Errorf("got the clients by node %v, want them at 3 nodes or more", clients)
		}

		first := podName("web", 2)
		if n := nodesOf([]string{first, podName("web", 1)})[first]; n != 40 {
			t.Errorf("%d clients used the first node of their list, want all 40", n)
		}
	})
}

// A node that only joins needs no complete list. A node that may bootstrap does.
func TestDiscoveryOfManyAddresses(t *testing.T) {
	testmode.OnlyFull(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.addStatefulSet(3)
		w.settle()
		many := discover.Func(func(context.Context) ([]string, error) {
			return slices.Concat(podNames("web", 3), podNames("gone", 300)), nil
		})
		options := func(expect int) func() skiff.Options {
			return func() skiff.Options { return skiff.Options{Discover: many, Expect: expect} }
		}
		w.add(&workload{name: "joins", replicas: 1, surge: fixed(0), unavailable: fixed(0), options: options(0)})
		w.settle()
		w.add(&workload{name: "bootstraps", replicas: 1, surge: fixed(0), unavailable: fixed(0), options: options(3)})
		w.run(10*time.Second, nil)
		if why := w.describe(); !strings.Contains(why, "the limit for a node with Expect") {
			t.Errorf("the node with Expect waits for %q, want text with 'the limit for a node with Expect'", why)
		}
	})
}

// The groups that a crashed machine has led must not all go to one survivor.
func TestGroupLeadersSpreadAfterCrash(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		var names []string
		for i := range 30 {
			names = append(names, fmt.Sprint("g", i))
		}
		groups := skifftest.NewGroups(t, 3, names, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.HeartbeatTimeout, o.StateOptions = 0, &opt.Options{WriteBuffer: 64 << 10, OpenFilesCacheCapacity: 1}
		}))

		for _, g := range groups {
			require.NoError(t, g.Node(2).TransferLeadership(t.Context(), g.Address(2)))
		}
		time.Sleep(time.Second)
		for _, g := range groups { // both followers hear their leader at the same moment
			require.NoError(t, g.DB(2).Put([]byte("k"), nil, nil))
		}

		groups[0].Kill(2)
		var led [3]int
		for _, g := range groups {
			led[g.WaitLeader()]++
		}
		if slices.Max(led[:]) > 24 {
			t.Errorf("got the leaders by machine %v, want at most 24 on each", led)
		}
	})
}
