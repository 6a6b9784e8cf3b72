package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/grpclog"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

// etcdMember is an embedded etcd member with an in-process client.
type etcdMember struct {
	server *embed.Etcd
	client *clientv3.Client
	dir    string
}

func openEtcdMember(o memberOptions) (member, error) {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(discard{}, discard{}, discard{}))

	var initial []string
	for i, p := range o.ports[:o.nodes] {
		initial = append(initial, fmt.Sprintf("n%d=http://127.0.0.1:%d", i, p))
	}
	c := etcdConfig(fmt.Sprintf("n%d", o.index), o.dir,
		o.ports[o.index], o.ports[o.nodes+o.index], strings.Join(initial, ","))
	if o.existing {
		c.ClusterState = embed.ClusterStateFlagExisting
	}

	s, err := embed.StartEtcd(c)
	if err != nil {
		return nil, err
	}
	return etcdMember{s, v3client.New(s.Server), o.dir}, nil
}

func (m etcdMember) readLocal(key []byte) (bool, error) {
	ctx, cancel := memberContext()
	defer cancel()
	r, err := m.client.Get(ctx, orAny(key), clientv3.WithSerializable())
	if err != nil {
		return false, err
	}
	return len(r.Kvs) > 0, nil
}

func (m etcdMember) readLinearizable(key []byte) error {
	ctx, cancel := memberContext()
	defer cancel()
	_, err := m.client.Get(ctx, orAny(key))
	return err
}

// orAny returns key, or a placeholder if key is empty. etcd does not allow empty keys.
func orAny(key []byte) string {
	if len(key) == 0 {
		return "any"
	}
	return string(key)
}

func (m etcdMember) leads() bool { return m.server.Server.Leader() == m.server.Server.MemberID() }

func (m etcdMember) term() uint64 { return m.server.Server.Term() }

func (m etcdMember) put(ctx context.Context, key, value []byte) error {
	_, err := m.client.Put(ctx, string(key), string(value))
	return err
}

// snapshot copies the database to a file. This is the data that Maintenance.Snapshot sends, without
// the network.
func (m etcdMember) snapshot() (err error) {
	database := m.server.Server.Backend().Snapshot()
	defer func() { err = errors.Join(err, database.Close()) }()

	f, err := os.Create(filepath.Join(m.dir, "copy"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	if _, err := database.WriteTo(f); err != nil {
		return err
	}
	return f.Sync()
}

// compact removes old revisions, which Skiff does not keep either, and defragments the database.
// Each member compacts at its own new revision, because only the member that receives the request
// waits for the compaction to finish.
func (m etcdMember) compact() error {
	ctx, cancel := memberContext()
	defer cancel()
	r, err := m.client.Put(ctx, "compacted", "")
	if err != nil {
		return err
	}

	if _, err := m.client.Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	return m.server.Server.Backend().Defrag()
}

// stop waits until etcd is ready, because an earlier Close would never return.
func (m etcdMember) stop() error {
	<-m.server.Server.ReadyNotify()
	m.server.Close()
	return nil
}

func dialEtcdGroup(ports []int) (groupClient, error) {
	conn, err := dialEtcd(ports...)
	if err != nil {
		return groupClient{}, err
	}

	c := &etcdClient{conns: []*clientv3.Client{conn}}
	return groupClient{
		put: func(ctx context.Context, key, value []byte) error {
			_, err := conn.Put(ctx, string(key), string(value))
			return err
		},
		batch: c.batch,
		close: conn.Close,
	}, nil
}

// replaceEtcdMember removes the member o.index from the cluster and adds it again, as etcd requires
// for a member that has lost its data.
func replaceEtcdMember(o memberOptions) error {
	ctx, cancel := memberContext()
	defer cancel()
	c, err := dialEtcd(without(o.ports[o.nodes:], o.index)...)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()

	for {
		added, err := replaceStep(ctx, c, o)
		if added {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("replace a member of etcd's: %w", errors.Join(context.Cause(ctx), err))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// replaceStep takes the next step of the replacement: it removes the old member, or adds the new
// member. etcd refuses both until the remaining members have been connected for a few seconds, and
// sometimes fails. So each step starts from the current member list.
func replaceStep(ctx context.Context, c *clientv3.Client, o memberOptions) (added bool, err error) {
	url := fmt.Sprintf("http://127.0.0.1:%d", o.ports[o.index])
	list, err := c.MemberList(ctx)
	if err != nil {
		return false, err
	}
	for _, m := range list.Members {
		switch {
		case !slices.Contains(m.PeerURLs, url):
		case m.Name == "": // it was added, and has not started yet
			return true, nil
		default:
			_, err := c.MemberRemove(ctx, m.ID)
			return false, err
		}
	}

	_, err = c.MemberAdd(ctx, []string{url})
	return false, err
}
