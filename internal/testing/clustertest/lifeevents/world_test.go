package lifeevents_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
)

// group is the Raft group of all clusters. The drop-in names it after its database.
const group = "db"

// world has the clusters of one cell, on one simulated network and with one secret.
type world struct {
	*testing.T
	network    *memnet.Network
	secretFile string
	downtime   time.Duration

	original *cluster // as it was set up
	subject  *cluster // the result of the event; it may be the original
	partner  *cluster // another site, or nil
	clusters []*cluster

	backup []byte   // of the original, from the time of the copy
	copies []string // of the original's machines
}

func newWorld(t *testing.T, voters int) *world {
	w := &world{T: t, network: memnet.New(), secretFile: filepath.Join(t.TempDir(), "secret")}
	w.downtime = 7 * 24 * time.Hour
	w.setSecrets(secure.NewSecret())

	w.original = w.newCluster(addressesIn(1, voters))
	w.original.mustStart()
	return w
}

func (w *world) setSecrets(secrets ...string) {
	require.NoError(w, os.WriteFile(w.secretFile, []byte(strings.Join(secrets, "\n")+"\n"), 0o600))
}

// addressesIn returns the addresses of count machines in a subnet.
func addressesIn(subnet, count int) (all []string) {
	for i := range count {
		all = append(all, address.WithGroup(fmt.Sprintf("/ip4/10.0.%d.%d/tcp/9490", subnet, i+1), group))
	}
	return all
}

// addPartner starts the cluster of another site.
func (w *world) addPartner() {
	w.partner = w.newCluster(addressesIn(9, 1))
	w.partner.mustStart()
}

// takeCopy makes a backup of the original, and copies the disks of its stopped machines.
func (w *world) takeCopy() {
	var file bytes.Buffer
	_, err := w.original.db().Cluster().Backup(w.Context(), &file)
	require.NoError(w, err)
	w.backup = file.Bytes()

	w.original.stop()
	for _, machine := range w.original.machines {
		dir := w.TempDir()
		require.NoError(w, os.CopyFS(dir, os.DirFS(machine)))
		w.copies = append(w.copies, dir)
	}
	w.original.mustStart()
}

// dial returns a client, which the caller closes. Without a token, it has the secret.
func (w *world) dial(addresses []string, token string) (*skiff.DB, error) {
	o := skiff.DialOptions{Transport: w.network.Host("client"), Token: token, Logger: clustertest.Logger()}
	if token == "" {
		o.TLS = &skiff.TLS{SecretFile: w.secretFile}
	}
	return skiff.Dial(w.Context(), addresses, o)
}

func (w *world) stopAll() {
	for _, c := range w.clusters {
		c.stop()
	}
}

// cluster is a set of machines, each with an address and a real directory. Its leader runs its stored
// links.
type cluster struct {
	w          *world
	addresses  []string
	machines   []string // the directory of each; the node's is dataDir
	withoutTLS bool

	nodes    []*skiff.Node // empty while it is stopped
	stopJobs context.CancelFunc
	jobs     sync.WaitGroup
}

func dataDir(machine string) string { return filepath.Join(machine, "cluster", group) }

// newCluster returns a stopped cluster on the given machines, or else on empty ones.
func (w *world) newCluster(addresses []string, machines ...string) *cluster {
	for len(machines) < len(addresses) {
		machines = append(machines, w.TempDir())
	}

	c := &cluster{w: w, addresses: addresses, machines: machines}
	w.clusters = append(w.clusters, c)
	return c
}

func (c *cluster) tls() *skiff.TLS {
	if c.withoutTLS {
		return nil
	}
	return &skiff.TLS{SecretFile: c.w.secretFile}
}

// start starts all nodes, and waits until they are ready.
func (c *cluster) start() error {
	jobs, cancel := context.WithCancel(c.w.Context())
	c.stopJobs = cancel

	for i, addr := range c.addresses {
		node, err := skiff.New(addr, skiff.Options{
			Dir:          dataDir(c.machines[i]),
			Peers:        c.addresses,
			TLS:          c.tls(),
			Transport:    c.transport(i),
			StateOptions: &opt.Options{WriteBuffer: 256 << 10}, // a node allocates it at each start
			Logger:       clustertest.Logger(),
		})
		require.NoError(c.w, err)
		if err := node.Start(clustertest.Context(c.w)); err != nil {
			return err
		}

		c.nodes = append(c.nodes, node)
		c.jobs.Go(func() { _ = link.Serve(jobs, node, c.dialPartner, clustertest.Logger()) })
	}

	for _, node := range c.nodes {
		if err := node.WaitReady(clustertest.Context(c.w)); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) transport(i int) skiff.Transport {
	machine, _ := address.SplitGroup(c.addresses[i])
	return c.w.network.Host(machine)
}

func (c *cluster) dialPartner(ctx context.Context, addresses []string) (*skiff.DB, error) {
	o := skiff.DialOptions{TLS: c.tls(), Transport: c.transport(0), Logger: clustertest.Logger()}
	return skiff.Dial(ctx, addresses, o)
}

func (c *cluster) mustStart() {
	c.w.Helper()
	require.NoError(c.w, c.start())
}

func (c *cluster) isRunning() bool { return len(c.nodes) > 0 }

// stop stops all nodes, without a leadership transfer.
func (c *cluster) stop() {
	if !c.isRunning() {
		return
	}
	c.stopJobs()
	c.jobs.Wait()

	var errs []error
	for _, node := range c.nodes {
		errs = append(errs, node.Stop(testhook.Crash()))
	}
	c.nodes = nil
	require.NoError(c.w, errors.Join(errs...))
}

func (c *cluster) db() *skiff.DB { return c.nodes[0].DB() }
