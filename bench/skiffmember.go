package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

type skiffMember struct {
	node      *skiff.Node
	db        *skiff.DB
	transfers *transferCounter
}

func openSkiffMember(o memberOptions) (member, error) {
	addrs := skiffAddresses(o.ports[:o.nodes])
	_, store, _ := strings.Cut(o.system, "-")
	options := skiff.Options{
		Dir:      o.dir,
		Peers:    without(addrs, o.index),
		LogStore: skiff.LogStore(store),
	}
	if o.shortLog {
		options.TrailingLogs = 1
	}
	n, err := skiff.New(addrs[o.index], options)
	if err != nil {
		return nil, err
	}
	ctx, cancel := memberContext()
	defer cancel()
	m := skiffMember{node: n, db: n.DB(), transfers: countTransfers(n)}
	return m, n.Start(ctx)
}

// skiffAddresses returns the multiaddrs of ports on loopback.
func skiffAddresses(ports []int) []string {
	addrs := make([]string, len(ports))
	for i, p := range ports {
		addrs[i] = fmt.Sprintf("/ip4/127.0.0.1/tcp/%d", p)
	}
	return addrs
}

func (m skiffMember) readLocal(key []byte) (bool, error) {
	return m.node.DB().WithConsistency(skiff.StaleReads).Has(key, nil)
}

func (m skiffMember) readLinearizable(key []byte) error {
	_, err := m.node.DB().Get(key, nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil
	}
	return err
}

func (m skiffMember) leads() bool { return m.node.State() == skiff.StateLeader }

func (m skiffMember) term() uint64 { return m.node.Term() }

func (m skiffMember) put(ctx context.Context, key, value []byte) error {
	return m.db.WithContext(ctx).Put(key, value, nil)
}

func (m skiffMember) snapshot() error {
	ctx, cancel := memberContext()
	defer cancel()
	return m.node.Snapshot(ctx)
}

func (m skiffMember) compact() error {
	ctx, cancel := memberContext()
	defer cancel()
	return m.node.DB().WithContext(ctx).CompactRange(util.Range{})
}

func (m skiffMember) stop() error { return m.node.Stop(context.Background()) }

func dialSkiffGroup(addrs []string, o skiff.DialOptions) (groupClient, error) {
	ctx, cancel := memberContext()
	defer cancel()
	db, err := skiff.Dial(ctx, addrs, o)
	if err != nil {
		return groupClient{}, err
	}
	return groupClient{
		put: func(ctx context.Context, key, value []byte) error {
			return db.WithContext(ctx).Put(key, value, nil)
		},
		batch: skiffClient{db: db}.batch,
		close: db.Close,
	}, nil
}
