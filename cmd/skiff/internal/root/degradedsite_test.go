package root_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// site consists of three machines with TLS, each with one node for each of two groups, plus a
// healthy remote cluster. The first machine leads the group "main" until a degraded mode starts.
type site struct {
	t        *testing.T
	net      *memnet.Network
	tls      *skiff.TLS // shared by all nodes and clients
	machines []*machine
	remote   *skiff.Node
}

// machine is a simulated host with one port, and with a node and a disk for each group.
type machine struct {
	host  string
	port  *skiff.Network
	disks map[string]*simdisk.Disk
	stops map[string]func() // stop the running nodes
	nodes map[string]*skiff.Node
}

var siteGroups = []string{"main", "other"}

// badValue fills its own block in each replica's table file.
const badKey, badValue = "cold/key", "in a sector that may go bad"

func newSite(t *testing.T) *site {
	ca := clustertest.NewAuthority(t)
	s := &site{t: t, net: memnet.New(), tls: ca.Files(ca.Member([]string{"skiff"}, 365*24*time.Hour))}
	s.tls.MemberName = "skiff"

	for i := range 3 {
		m := &machine{
			host:  fmt.Sprintf("/ip4/10.0.0.%d/tcp/9490", i+1),
			disks: map[string]*simdisk.Disk{},
			stops: map[string]func(){},
			nodes: map[string]*skiff.Node{},
		}
		var err error
		m.port, err = skiff.NewNetwork(m.host, skiff.NetworkOptions{Transport: s.net.Host(m.host), TLS: s.tls})
		require.NoError(t, err)
		t.Cleanup(func() { _ = m.port.Close() })
		for _, group := range siteGroups {
			m.disks[group] = simdisk.New(uint64(i))
			m.disks[group].OnlyLogWaits()
		}
		s.machines = append(s.machines, m)
	}

	s.remote = s.startAlone("/ip4/10.1.0.1/tcp/9490", nil)
	for i := range s.machines {
		s.start(i)
		t.Cleanup(func() { s.stop(i) })
	}
	s.fill()
	return s
}

// fill writes the keys that exist before a degraded mode, and makes the first machine the leader.
func (s *site) fill() {
	s.waitReady()
	ctx, db := s.t.Context(), s.dial("main")
	require.NoError(s.t, db.Cluster().Grant(ctx, "admin", skiff.Rights{Administer: true}))

	for _, key := range []string{"cold/a", badKey, "cold/z"} {
		value := string(payload.Incompressible(8 << 10))
		if key == badKey {
			value += badValue
		}
		clustertest.MustPut(s.t, db, key, value)
	}

	for _, m := range s.machines {
		require.NoError(s.t, m.nodes["main"].ReadConsensus(ctx))
		require.NoError(s.t, m.nodes["main"].DB().CompactRange(util.Range{}))
	}

	for _, group := range siteGroups {
		first := s.machines[0].nodes[group]
		if first.Leader() != first.Address() {
			require.NoError(s.t, s.dial(group).Cluster().TransferLeadership(ctx, first.Address()))
		}
	}
	s.waitReady()
}

func (s *site) waitReady() {
	for _, m := range s.machines {
		for _, n := range m.nodes {
			require.NoError(s.t, n.WaitReady(clustertest.Context(s.t)))
		}
	}
}

func (s *site) addresses(group string) (all []string) {
	for _, m := range s.machines {
		all = append(all, m.port.Address(group))
	}
	return all
}

// start starts the nodes of a machine. They run stored mirrors and links, as "skiff serve" does.
func (s *site) start(i int) {
	m := s.machines[i]
	for _, group := range siteGroups {
		o := skiff.Options{
			Dir:          "simulated",
			Network:      m.port,
			Peers:        s.addresses(group),
			Logger:       clustertest.Logger(),
			StateOptions: &opt.Options{BlockCacher: opt.NoCacher, Compression: opt.NoCompression, WriteBuffer: 256 << 10},
		}
		n, err := skiff.New(m.port.Address(group), o)
		require.NoError(s.t, err)
		require.NoError(s.t, n.Start(disk.With(s.t.Context(), m.disks[group])))
		ctx, cancel := context.WithCancel(context.Background())
		var jobs sync.WaitGroup
		dial := func(ctx context.Context, nodes []string) (*skiff.DB, error) {
			return skiff.Dial(ctx, nodes, s.dialOptions())
		}
		jobs.Go(func() { _ = mirror.Serve(ctx, n, dial, nil) })
		jobs.Go(func() { _ = link.Serve(ctx, n, dial, nil) })
		m.nodes[group], m.stops[group] = n, func() {
			cancel()
			jobs.Wait()
			_ = n.Stop(testhook.Crash())
		}
	}
}

func (s *site) stop(i int) {
	m := s.machines[i]
	for group, stop := range m.stops {
		m.disks[group].Thaw()
		stop()
	}
	clear(m.stops)
	clear(m.nodes)
}

// startAlone starts an in-memory node on a separate machine.
func (s *site) startAlone(address string, change func(*skiff.Options)) *skiff.Node {
	o := skiff.Options{InMemory: true, Transport: s.net.Host(address), TLS: s.tls}
	if change != nil {
		change(&o)
	}
	return clustertest.StartNode(s.t, s.t.Context(), address, o).Node
}

func (s *site) dialOptions() skiff.DialOptions {
	return skiff.DialOptions{Transport: s.net.Host("client"), TLS: s.tls}
}

// dial returns a client of a group. The client tries the first machine first.
func (s *site) dial(group string) *skiff.DB {
	db, err := skiff.Dial(s.t.Context(), s.addresses(group)[:1], s.dialOptions())
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

// run runs a command against the group "main".
func (s *site) run(args ...string) clitest.Result {
	var stdout, stderr strings.Builder
	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: &stdout,
		Stderr: &stderr,
		Getenv: func(name string) string {
			return map[string]string{"SKIFF_NODES": strings.Join(s.addresses("main"), ",")}[name]
		},
		Open: func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
			o.Transport, o.TLS = s.net.Host("client"), s.tls
			return cli.Dial(ctx, nodes, o)
		},
	}
	code := root.Run(s.t.Context(), e, args)
	return clitest.Result{Stdout: stdout.String(), Stderr: stderr.String(), Code: code}
}

// ok runs a command that must succeed.
func (s *site) ok(args ...string) {
	s.t.Helper()
	if r := s.run(args...); r.Code != 0 {
		s.t.Errorf("skiff %s: got exit code %d, want 0: %s", strings.Join(args, " "), r.Code, r.Stderr)
	}
}

// says runs a command, and checks that its output contains all texts.
func (s *site) says(command string, texts ...string) {
	s.t.Helper()
	r := s.run(strings.Fields(command)...)
	for _, text := range texts {
		if !strings.Contains(r.Stdout+r.Stderr, text) {
			s.t.Errorf("skiff %s does not say %q:\n%s%s", command, text, r.Stdout, r.Stderr)
		}
	}
}

// newKey returns a new, unique key with the given prefix.
func newKey(prefix string) []byte { return []byte(prefix + rand.Text()) }
