// Command keepdata generates the data of a released version of Skiff, for the compatibility tests
// of all later versions. It creates two single-node clusters, one for each log store. They contain
// every kind of data that a cluster can store, and they mirror and link each other.
//
// It is built within the sources of the released version, so it may only use API that all versions
// have.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: keepdata SKIFF DIRECTORY, where SKIFF is the command of the same state")
		os.Exit(2)
	}

	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := keep(ctx, os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "keepdata:", err)
		os.Exit(1)
	}
}

// Facts holds the values that applications would store outside their cluster, such as cursors and
// tokens.
type Facts struct {
	Time     time.Time // when the data was made
	Clusters []*Cluster
}

// Cluster holds the facts about one of the clusters.
type Cluster struct {
	Name    string // name of the data directory, and of the log store
	Address string

	Cursor            skiff.Cursor // before the changes in [Cluster.changeOrders]
	Applied, Rejected skiff.Token
	AccessToken       string // of the role shop
	Replica           string // address of the lost read replica

	tls  *skiff.TLS // required for access control
	node *skiff.Node
}

func keep(ctx context.Context, command, dir string) error {
	run := func(args ...string) error {
		cmd := exec.CommandContext(ctx, command, args...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", cmd, err, out)
		}
		return nil
	}

	certificates, err := os.MkdirTemp("", "keepdata-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(certificates) }()
	if err := errors.Join(
		run("cert", "ca", "--dir", certificates),
		run("cert", "node", host, "--dir", certificates),
	); err != nil {
		return err
	}
	tls := &skiff.TLS{
		CAFile:   filepath.Join(certificates, "ca.pem"),
		CertFile: filepath.Join(certificates, host+".pem"),
		KeyFile:  filepath.Join(certificates, host+"-key.pem"),
	}

	wal, bolt := &Cluster{Name: string(skiff.LogStoreWAL), tls: tls},
		&Cluster{Name: string(skiff.LogStoreBolt), tls: tls}
	facts := Facts{Clusters: []*Cluster{wal, bolt}}
	for _, c := range facts.Clusters {
		err := c.start(ctx, skiff.Options{
			Dir:    filepath.Join(dir, c.Name),
			TLS:    tls,
			Region: "eu",
			Zone:   "a",
			// keeps the archives small
			Storage: skiff.Storage{LogStore: skiff.LogStore(c.Name), StateOptions: &opt.Options{WriteBuffer: 64 << 10}},
		})
		if err != nil {
			return fmt.Errorf("start %s: %w", c.Name, err)
		}
		if err := c.fill(ctx); err != nil {
			return fmt.Errorf("fill %s: %w", c.Name, err)
		}
	}

	if err := connect(ctx, wal, bolt); err != nil {
		return fmt.Errorf("connect the clusters: %w", err)
	}

	for _, c := range facts.Clusters {
		err := run("dump", filepath.Join(dir, c.Name+".jsonl.gz"), "--gzip", "--node", c.Address,
			"--tls-ca", tls.CAFile, "--tls-cert", tls.CertFile, "--tls-key", tls.KeyFile)
		if err := errors.Join(err, c.kill()); err != nil {
			return err
		}
	}

	facts.Time = time.Now()
	text, err := json.MarshalIndent(facts, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "facts.json"), append(text, '\n'), 0o644)
}

// host is the address of all nodes. Each node has its own port.
const host = "127.0.0.1"

// start starts a node at a free port, and waits until it is ready.
func (c *Cluster) start(ctx context.Context, o skiff.Options) error {
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		return err
	}
	c.Address = l.Addr().String()
	if err := l.Close(); err != nil {
		return err
	}

	if c.node, err = skiff.New(c.Address, o); err != nil {
		return err
	}
	if err := c.node.Start(ctx); err != nil {
		return err
	}
	return c.node.WaitReady(ctx)
}

// kill stops the node without a graceful shutdown.
func (c *Cluster) kill() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := c.node.Stop(ctx); !errors.Is(err, skiff.ErrStopping) {
		return err
	}
	return c.node.Stop(context.Background())
}
