package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// openSkiff starts three nodes with default options, except for the given storage options, and
// connects a client to each.
func openSkiff(
	storage skiff.Storage,
	connect func(context.Context, *skiff.Node) (*skiff.DB, error),
) func(string, *cluster) error {
	return func(dir string, c *cluster) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		ports, err := freeport.Find(3)
		if err != nil {
			return err
		}
		listen, err := c.listenPorts(ports)
		if err != nil {
			return err
		}

		addrs := skiffAddresses(ports)
		var nodes []*skiff.Node
		for i, a := range addrs {
			o := skiff.Options{
				Dir:     filepath.Join(dir, fmt.Sprint(i)),
				Peers:   without(addrs, i),
				Storage: storage,
			}
			if listen[i] != ports[i] {
				o.Listen = skiffAddresses(listen[i : i+1])
			}

			n, err := skiff.New(a, o)
			if err != nil {
				return err
			}
			if err := n.Start(ctx); err != nil {
				return err
			}
			c.add(func() error { return n.Stop(context.Background()) })
			nodes = append(nodes, n)
		}

		for _, n := range nodes {
			if err := n.WaitReady(ctx); err != nil {
				return err
			}
		}

		for _, n := range nodes {
			db, err := connect(ctx, n)
			if err != nil {
				return err
			}
			c.add(db.Close)
			c.members = append(c.members, skiffClient{db, n})
		}
		return nil
	}
}

// inProcess calls a node directly, as the program that embeds it does.
func inProcess(_ context.Context, n *skiff.Node) (*skiff.DB, error) { return n.DB(), nil }

// overTCP connects to a node as another process would. The client is pinned to that node.
func overTCP(ctx context.Context, n *skiff.Node) (*skiff.DB, error) {
	return skiff.Dial(ctx, []string{n.Address()}, skiff.DialOptions{Pin: true})
}

type skiffClient struct {
	db   *skiff.DB
	node *skiff.Node // used only by leads
}

func (c skiffClient) leads() bool { return c.node.State() == skiff.StateLeader }

func (c skiffClient) put(key, value []byte) error { return c.db.Put(key, value, nil) }

func (c skiffClient) get(key []byte, f freshness) error {
	db := c.db
	if f == stale {
		db = db.WithConsistency(skiff.StaleReads)
	}
	_, err := db.Get(key, nil)
	return err
}

func (c skiffClient) batch(keys, values [][]byte) error {
	return c.db.Write(batchOf(keys, values), nil)
}

func (c skiffClient) scan(first, limit []byte) (int, error) {
	it := c.db.NewIterator(&util.Range{Start: first, Limit: limit}, nil)
	return walk(it)
}

func batchOf(keys, values [][]byte) *leveldb.Batch {
	b := new(leveldb.Batch)
	for i, k := range keys {
		b.Put(k, values[i])
	}
	return b
}
