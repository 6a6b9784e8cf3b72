package groups_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// machines simulates several machines, each with one skiff.Network.
type machines struct {
	t     testing.TB
	net   *memnet.Network
	ports []*skiff.Network
	nodes map[string]*skiff.Node // by address
}

func newMachines(t testing.TB, n int, change func(i int, o *skiff.NetworkOptions)) *machines {
	t.Helper()
	m := &machines{t: t, net: memnet.New(), nodes: map[string]*skiff.Node{}}
	for i := range n {
		address := fmt.Sprintf("/ip4/10.0.0.%d", i+1)
		o := skiff.NetworkOptions{Transport: m.net.Host(address + "/tcp/9163"), Logger: clustertest.Logger()}
		if change != nil {
			change(i, &o)
		}
		port, err := skiff.NewNetwork(address, o)
		require.NoError(t, err)
		m.ports = append(m.ports, port)
	}

	t.Cleanup(func() {
		for address := range m.nodes {
			m.stop(address)
		}
		for _, port := range m.ports {
			require.NoError(t, port.Close())
		}
	})
	return m
}

// addresses returns a group's address on each machine.
func (m *machines) addresses(group string) (all []string) {
	for _, port := range m.ports {
		all = append(all, port.Address(group))
	}
	return all
}

// start starts a node of a group.
func (m *machines) start(machine int, group string, change func(*skiff.Options)) *skiff.Node {
	m.t.Helper()
	o := skiff.Options{
		Network:          m.ports[machine],
		InMemory:         true,
		Logger:           clustertest.Logger(),
		HeartbeatTimeout: 150 * time.Millisecond,
	}
	if change != nil {
		change(&o)
	}
	node, err := skiff.New(m.ports[machine].Address(group), o)
	require.NoError(m.t, err)
	require.NoError(m.t, node.Start(clustertest.Context(m.t)))
	m.nodes[node.Address()] = node
	return node
}

func (m *machines) stop(address string) {
	m.t.Helper()
	require.NoError(m.t, m.nodes[address].Stop(clustertest.Context(m.t)))
	delete(m.nodes, address)
}

// startAll starts a group on all machines.
func (m *machines) startAll(group string) {
	m.t.Helper()
	for i := range m.ports {
		m.start(i, group, func(o *skiff.Options) { o.Peers = m.addresses(group) })
	}
	for _, address := range m.addresses(group) {
		require.NoError(m.t, m.nodes[address].WaitReady(clustertest.Context(m.t)))
	}
}

func (m *machines) dial(o skiff.DialOptions, addresses ...string) (*skiff.DB, error) {
	o.Transport = m.net.Host("client")
	db, err := skiff.Dial(clustertest.Context(m.t), addresses, o)
	if err == nil {
		m.t.Cleanup(func() { _ = db.Close() })
	}
	return db, err
}

func (m *machines) mustDial(addresses ...string) *skiff.DB {
	m.t.Helper()
	db, err := m.dial(skiff.DialOptions{}, addresses...)
	require.NoError(m.t, err)
	return db
}

// Groups that share ports are independent clusters, including the unnamed group. Each group has its
// own data, and keeps working when another group stops or grows.
func TestGroupsAreIndependentClusters(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 3, nil)
		groups := []string{"customers", "orders", ""}
		clients := map[string]*skiff.DB{}
		ids := map[string]bool{}
		for _, group := range groups {
			m.startAll(group)
			clients[group] = m.mustDial(m.addresses(group)[0])
			clustertest.MustPut(t, clients[group], "group", group)
			ids[m.nodes[m.addresses(group)[0]].Stats().ClusterID] = true
		}
		if len(ids) != len(groups) {
			t.Errorf("got cluster IDs %v, want one for each group", ids)
		}
		for _, group := range groups {
			for _, address := range m.addresses(group) {
				clustertest.WantValue(t, m.nodes[address].DB(), "group", group)
			}
		}

		// Add a member without a Network, which has its own port.
		const joins = "10.0.9.9:9163/orders"
		node, err := skiff.New(joins, skiff.Options{
			InMemory:  true,
			Join:      m.addresses("orders"),
			Transport: m.net.Host("/ip4/10.0.9.9/tcp/9163"),
		})
		require.NoError(t, err)
		require.NoError(t, node.Start(clustertest.Context(t)))
		m.nodes[node.Address()] = node
		require.NoError(t, node.WaitReady(clustertest.Context(t)))
		clustertest.WantValue(t, node.DB(), "group", "orders")
		clustertest.WantValue(t, m.mustDial(joins), "group", "orders")

		for _, address := range m.addresses("customers") {
			m.stop(address)
		}
		clustertest.MustPut(t, clients["orders"], "still", "here")
		clustertest.MustPut(t, clients[""], "still", "here")
	})
}

// Dialing an unknown group fails immediately, and the error reveals no other group. A connected
// client reconnects when its group is restarted.
func TestMissingGroup(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 1, nil)
		m.startAll("customers")
		time.Sleep(time.Second) // until then, further groups may be starting
		for _, missing := range []string{"10.0.0.1:9163/orders", "10.0.0.1:9163"} {
			begun := time.Now()
			_, err := m.dial(skiff.DialOptions{}, missing)
			if !errors.Is(err, skiff.ErrUnreachable) || !strings.Contains(err.Error(), "group") ||
				strings.Contains(err.Error(), "customers") {
				t.Errorf("%s: got %v, want ErrUnreachable with 'group', and without 'customers'", missing, err)
			}
			if took := time.Since(begun); took > 0 {
				t.Errorf("%s: refused after %v, want 0", missing, took)
			}
		}

		dir := t.TempDir()
		inDir := func(o *skiff.Options) { o.Dir, o.InMemory = dir, false }
		m.start(0, "orders", inDir)
		address := m.ports[0].Address("orders")
		db := m.mustDial(address)
		clustertest.MustPut(t, db, "k", "v")
		m.stop(address)
		read := make(chan error)
		go func() {
			_, err := db.Get([]byte("k"), nil)
			read <- err
		}()
		time.Sleep(time.Second)
		m.start(0, "orders", inDir)
		require.NoError(t, <-read)
	})
}

// If discovery returns addresses of several groups, a node or client must never connect to the
// wrong group, which is a different database.
func TestDiscoveryWithSeveralGroups(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 2, nil)
		for _, group := range []string{"customers", "orders"} {
			m.start(0, group, nil)
			require.NoError(t, m.nodes[m.ports[0].Address(group)].WaitReady(clustertest.Context(t)))
			clustertest.MustPut(t, m.mustDial(m.ports[0].Address(group)), "group", group)
		}
		leadsTo := func(groups ...string) skiff.Discoverer {
			return discover.Func(func(context.Context) (all []string, _ error) {
				for _, group := range groups {
					all = append(all, m.ports[0].Address(group))
				}
				return all, nil
			})
		}
		joins := m.start(1, "orders", func(o *skiff.Options) { o.Discover = leadsTo("customers", "orders") })
		require.NoError(t, joins.WaitReady(clustertest.Context(t)))
		clustertest.WantValue(t, joins.DB(), "group", "orders")

		waits := m.start(1, "bills", func(o *skiff.Options) { o.Discover = leadsTo("customers") })
		time.Sleep(time.Minute)
		if s := waits.Stats(); s.ClusterID != "" || !strings.Contains(s.WaitingFor, "is not in the group bills") {
			t.Errorf("the node has the cluster ID %q and waits for %q, want no ID and 'is not in the group bills'",
				s.ClusterID, s.WaitingFor)
		}
		for _, given := range [][]string{nil, {m.ports[1].Address("bills")}} {
			_, err := m.dial(skiff.DialOptions{Discover: leadsTo("customers", "orders"), RequestTimeout: time.Second}, given...)
			if !errors.Is(err, skiff.ErrUnreachable) || !strings.Contains(err.Error(), "is not in the group") {
				t.Errorf("with the addresses %v: got %v, want ErrUnreachable with 'is not in the group'", given, err)
			}
		}
		db, err := m.dial(skiff.DialOptions{Discover: leadsTo("orders")})
		require.NoError(t, err)
		clustertest.WantValue(t, db, "group", "orders")
	})
}

// A node with AwaitJoin cannot be added to the cluster of another group.
func TestJoinOfAnotherGroup(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 2, nil)
		await := func(o *skiff.Options) { o.AwaitJoin = true }
		for _, group := range []string{"customers", "orders"} {
			require.NoError(t, m.start(0, group, nil).WaitReady(clustertest.Context(t)))
		}
		customers, orders := m.nodes[m.ports[0].Address("customers")], m.nodes[m.ports[0].Address("orders")]
		waits := m.start(1, "orders", await)
		if err := customers.Join(clustertest.Context(t), waits.Address()); !errors.Is(err, skiff.ErrPeerRefused) ||
			!strings.Contains(err.Error(), "another group") {
			t.Error(err)
		}
		require.NoError(t, orders.Join(clustertest.Context(t), waits.Address()))
		require.NoError(t, waits.WaitReady(clustertest.Context(t)))
	})
}

// A cluster can be moved into a named group on the same ports, one node at a time.
func TestClusterMovesIntoGroup(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 3, nil)
		dir := t.TempDir()
		start := func(machine int, group, from string) {
			node := m.start(machine, group, func(o *skiff.Options) {
				o.Dir, o.InMemory, o.Peers, o.MovedFrom = filepath.Join(dir, fmt.Sprint(machine)), false, m.addresses(""), from
			})
			if from != "" || machine == len(m.ports)-1 {
				require.NoError(t, node.WaitReady(clustertest.Context(t)))
			}
		}

		for i := range m.ports {
			start(i, "", "")
		}
		clustertest.MustPut(t, m.mustDial(m.addresses("")...), "k", "v")

		for i, old := range m.addresses("") {
			m.stop(old)
			start(i, "a", old)
			moved := m.nodes[m.addresses("a")[i]]
			clustertest.Until(t, old+" has moved", func() bool {
				peers := moved.Stats().Peers
				return len(peers) == len(m.ports) &&
					!slices.ContainsFunc(peers, func(p skiff.Member) bool { return !p.Voter || p.Address == old })
			})
		}

		clustertest.WantValue(t, m.mustDial(m.addresses("a")...), "k", "v")
	})
}

// A Network cannot be closed while its nodes are running. Each address on it belongs to one node at
// a time.
func TestCloseNamesRunningNodes(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 1, nil)
		port := m.ports[0]
		node := m.start(0, "a", nil)

		if err := port.Close(); err == nil || !strings.Contains(err.Error(), node.Address()) {
			t.Errorf("Close while a node runs: got %v, want an error that names %s", err, node.Address())
		}

		second, err := skiff.New(node.Address(), skiff.Options{Network: port, InMemory: true})
		require.NoError(t, err)
		if err := second.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "another node runs") {
			t.Errorf("a second node at %s: got %v, want an error with 'another node runs'", node.Address(), err)
		}
		clustertest.MustPut(t, m.mustDial(node.Address()), "k", "v")

		m.stop(node.Address())
		require.NoError(t, port.Close())
		late, err := skiff.New(node.Address(), skiff.Options{Network: port, InMemory: true})
		require.NoError(t, err)
		if err := late.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "closed") {
			t.Errorf("a node on a closed Network: got %v, want an error with 'closed'", err)
		}
	})
}

// A node on a Network has a small disk and memory footprint by default.
func TestNodesOfNetworkAreSmall(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		dir, m := t.TempDir(), newMachines(t, 1, nil)
		node := m.start(0, "a", func(o *skiff.Options) { o.Dir, o.InMemory = dir, false })
		require.NoError(t, node.WaitReady(clustertest.Context(t)))

		var size int64
		require.NoError(t, filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			info, err := d.Info()
			if err == nil {
				size += info.Size()
			}
			return err
		}))
		if size > 2<<20 {
			t.Errorf("an idle node has %d KiB on the disk, want at most 2 MiB", size>>10)
		}

		for i := range 8 {
			require.NoError(t, node.DB().Put(fmt.Append(nil, i), payload.Incompressible(400_000), nil))
		}
		var stats leveldb.DBStats
		require.NoError(t, node.DB().Stats(&stats))
		if stats.MemComp == 0 {
			t.Error("the write buffer was not flushed after 3 MB")
		}
	})
}

// One group's clients can use half of a Network's MaxClients. Even if several groups do so, every
// other group can still accept one client.
func TestGreedyClients(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 1, func(_ int, o *skiff.NetworkOptions) { o.MaxClients = 4 })
		m.startAll("other")
		for _, greedy := range []string{"greedy", "greedy-too"} {
			m.startAll(greedy)
			for i := range 3 {
				db, err := m.dial(skiff.DialOptions{}, m.addresses(greedy)...)
				if (err == nil) != (i < 2) {
					t.Fatalf("client %d of the group %s: got %v, want only clients 0 and 1 to connect", i, greedy, err)
				}
				if err == nil {
					s, err := db.GetSnapshot() // so that the connection is not idle
					require.NoError(t, err)
					defer s.Release()
				}
			}
		}
		clustertest.MustPut(t, m.mustDial(m.addresses("other")...), "k", "v")
	})
}

// All groups use the Network's certificate.
func TestGroupsWithTLS(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		m := newMachines(t, 3, func(i int, o *skiff.NetworkOptions) { o.TLS = a.MemberTLS(fmt.Sprintf("/ip4/10.0.0.%d/tcp/1", i+1)) })
		m.startAll("a")
		clustertest.GrantAllKeys(t, m.nodes[m.addresses("a")[0]].DB())
		db, err := m.dial(skiff.DialOptions{TLS: a.ClientTLS()}, m.addresses("a")...)
		require.NoError(t, err)
		clustertest.MustPut(t, db, "k", "v")
		for _, group := range []string{"a", "b"} { // a client without TLS cannot tell which groups exist
			if _, err := m.dial(skiff.DialOptions{}, m.addresses(group)[0]); !errors.Is(err, skiff.ErrPeerRefused) ||
				!strings.Contains(err.Error(), "only connections with TLS") {
				t.Errorf("without TLS, to %s: got %v, want ErrPeerRefused with 'only connections with TLS'", group, err)
			}
		}
	})
}

func TestOptionsOfNetworks(t *testing.T) {
	network := memnet.New()
	port, err := skiff.NewNetwork("10.0.0.1", skiff.NetworkOptions{
		Transport:    network.Host("/ip4/10.0.0.1/tcp/9163"),
		MaxClients:   1,
		ClientMemory: 16 << 20,
	})
	require.NoError(t, err)
	defer port.Close()
	_, err = skiff.New(port.Address("a"), skiff.Options{Network: port, InMemory: true})
	require.NoError(t, err)
	if got := port.Address("a"); got != "/ip4/10.0.0.1/tcp/9163/http-path/a" {
		t.Errorf("the address is %s, want '/ip4/10.0.0.1/tcp/9163/http-path/a'", got)
	}

	for field, o := range map[string]skiff.Options{
		"Listen":       {Listen: []string{"10.0.0.1:1"}},
		"TLS":          {TLS: &skiff.TLS{}},
		"Transport":    {Transport: network.Host("a")},
		"MaxClients":   {Limits: skiff.Limits{MaxClients: 1}},
		"ClientMemory": {Limits: skiff.Limits{ClientMemory: 1 << 30}},
	} {
		o.InMemory, o.Network = true, port
		_, err := skiff.New(port.Address("a"), o)
		clustertest.WantOptionError(t, err, field)
	}

	others := []string{"10.0.0.2:9163/b"}
	for field, o := range map[string]skiff.Options{"Peers[0]": {Peers: others}, "Join[0]": {Join: others}} {
		o.InMemory, o.Network = true, port
		_, err := skiff.New(port.Address("a"), o)
		clustertest.WantOptionError(t, err, field)
		o.MovedFrom = port.Address("b")
		_, err = skiff.New(port.Address("a"), o)
		require.NoError(t, err)
	}

	for _, address := range []string{"10.0.0.2:9163/a", port.Address("A"), port.Address("a/b"), "/unix/a"} {
		_, err := skiff.New(address, skiff.Options{InMemory: true, Network: port})
		clustertest.WantOptionError(t, err, "address")
	}
	for _, address := range []string{"", "10.0.0.1:9163/a", "/unix/a", "10.0.0.1:0", "0.0.0.0"} {
		_, err := skiff.NewNetwork(address, skiff.NetworkOptions{})
		clustertest.WantOptionError(t, err, "address")
	}

	_, err = skiff.NewNetwork("10.0.0.1", skiff.NetworkOptions{Listen: []string{"10.0.0.1:1/a"}})
	clustertest.WantOptionError(t, err, "Listen[0]")
	_, err = skiff.Dial(t.Context(), []string{"10.0.0.1:9163/a", "10.0.0.2:9163"}, skiff.DialOptions{})
	clustertest.WantOptionError(t, err, "addresses[1]")
}

// A server opens its port before it starts its groups.
func TestDialWaitsForStartingServer(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachines(t, 1, nil)
		dialed := make(chan error)
		go func() {
			_, err := m.dial(skiff.DialOptions{}, "10.0.0.1:9163/orders")
			dialed <- err
		}()
		time.Sleep(100 * time.Millisecond)
		m.startAll("orders")
		require.NoError(t, <-dialed)
	})
}
