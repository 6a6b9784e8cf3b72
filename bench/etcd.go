package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"google.golang.org/grpc/grpclog"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// etcdConns is the number of connections that all callers of one member share. More connections did
// not make etcd faster in any benchmark case.
const etcdConns = 4

// openEtcd starts three members with default options, except for the storage quota, which a long
// run would exceed. Each member gets its own clientv3 connections.
func openEtcd(dir string, c *cluster) error {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(discard{}, discard{}, discard{}))

	ports, err := freeport.Find(6)
	if err != nil {
		return err
	}
	listen, err := c.listenPorts(ports[:3])
	if err != nil {
		return err
	}
	var initial []string
	for i := range 3 {
		initial = append(initial, fmt.Sprintf("n%d=http://127.0.0.1:%d", i, ports[i]))
	}

	var members []*embed.Etcd
	for i := range 3 {
		config := etcdConfig(fmt.Sprintf("n%d", i), filepath.Join(dir, fmt.Sprint(i)),
			ports[i], ports[i+3], strings.Join(initial, ","))
		config.ListenPeerUrls[0].Host = loopback(listen[i])
		m, err := embed.StartEtcd(config)
		if err != nil {
			return err
		}
		c.add(func() error { m.Close(); return nil })
		members = append(members, m)
	}

	for i, m := range members {
		select {
		case <-m.Server.ReadyNotify():
		case <-time.After(time.Minute):
			return errors.New("etcd is not ready after a minute")
		}

		e := &etcdClient{member: m}
		for range etcdConns {
			conn, err := dialEtcd(ports[i+3])
			if err != nil {
				return err
			}
			c.add(conn.Close)
			e.conns = append(e.conns, conn)
		}
		c.members = append(c.members, e)
	}

	c.flushInterval = 100 * time.Millisecond // etcd's default backend commit interval
	return nil
}

// etcdConfig returns the default configuration with a member's addresses.
func etcdConfig(name, dir string, peerPort, clientPort int, initial string) *embed.Config {
	c := embed.NewConfig()
	c.Name, c.Dir, c.InitialCluster = name, dir, initial
	peer := url.URL{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", peerPort)}
	client := url.URL{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", clientPort)}
	c.ListenPeerUrls, c.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	c.ListenClientUrls, c.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	c.LogLevel = "fatal"
	c.QuotaBackendBytes = 16 << 30
	return c
}

func dialEtcd(ports ...int) (*clientv3.Client, error) {
	var endpoints []string
	for _, p := range ports {
		endpoints = append(endpoints, fmt.Sprintf("127.0.0.1:%d", p))
	}
	return clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
}

// discard drops the log of gRPC.
type discard struct{}

func (discard) Write(p []byte) (int, error) { return len(p), nil }

type etcdClient struct {
	conns  []*clientv3.Client
	next   atomic.Uint32
	member *embed.Etcd // used only by leads
}

func (c *etcdClient) leads() bool { return c.member.Server.Leader() == c.member.Server.MemberID() }

func (c *etcdClient) conn() *clientv3.Client { return c.conns[c.next.Add(1)%uint32(len(c.conns))] }

func (c *etcdClient) put(key, value []byte) error {
	_, err := c.conn().Put(context.Background(), string(key), string(value))
	return err
}

func (c *etcdClient) get(key []byte, f freshness) error {
	var opts []clientv3.OpOption
	if f == stale {
		opts = append(opts, clientv3.WithSerializable())
	}
	r, err := c.conn().Get(context.Background(), string(key), opts...)
	if err == nil && len(r.Kvs) != 1 {
		err = fmt.Errorf("key %q: %w", key, leveldb.ErrNotFound)
	}
	return err
}

// batch keeps only the last value of a repeated key, as a goleveldb batch would. An etcd
// transaction must not contain a key twice.
func (c *etcdClient) batch(keys, values [][]byte) error {
	last := make(map[string][]byte, len(keys))
	for i, k := range keys {
		last[string(k)] = values[i]
	}

	ops := make([]clientv3.Op, 0, len(last))
	for k, v := range last {
		ops = append(ops, clientv3.OpPut(k, string(v)))
	}

	_, err := c.conn().Txn(context.Background()).Then(ops...).Commit()
	return err
}

func (c *etcdClient) scan(first, limit []byte) (int, error) {
	r, err := c.conn().Get(context.Background(), string(first), clientv3.WithRange(string(limit)))
	if err != nil {
		return 0, err
	}
	return len(r.Kvs), nil
}
