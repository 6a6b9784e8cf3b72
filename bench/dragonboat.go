package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/lni/dragonboat/v4"
	dragonclient "github.com/lni/dragonboat/v4/client"
	dragonconfig "github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// dragonShard is the number of the only Raft group.
const dragonShard = 1

// openDragonboat starts three in-process members with a goleveldb state machine. They take no
// snapshots.
func openDragonboat(dir string, c *cluster) error {
	for _, name := range []string{"config", "dragonboat", "logdb", "raft", "rsm", "transport"} {
		logger.GetLogger(name).SetLevel(logger.CRITICAL) // refused connections are normal while members start and stop
	}

	ports, err := freeport.Find(3)
	if err != nil {
		return err
	}
	listen, err := c.listenPorts(ports)
	if err != nil {
		return err
	}
	addresses := map[uint64]dragonboat.Target{}
	for i, p := range ports {
		addresses[uint64(i+1)] = loopback(p)
	}

	for replica := range uint64(3) {
		m, err := openDragonMember(filepath.Join(dir, fmt.Sprint(replica)), loopback(listen[replica]),
			replica+1, addresses, c)
		if err != nil {
			return err
		}
		c.members = append(c.members, m)
	}
	return nil
}

type dragonMember struct {
	host    *dragonboat.NodeHost
	session *dragonclient.Session
	replica uint64
}

func (m dragonMember) leads() bool {
	leader, _, known, err := m.host.GetLeaderID(dragonShard)
	return err == nil && known && leader == m.replica
}

func openDragonMember(
	dir, listen string, replica uint64, addresses map[uint64]dragonboat.Target, c *cluster,
) (m dragonMember, err error) {
	m.host, err = dragonboat.NewNodeHost(dragonconfig.NodeHostConfig{
		NodeHostDir:    filepath.Join(dir, "host"),
		RaftAddress:    addresses[replica],
		ListenAddress:  listen,
		RTTMillisecond: 10,
	})
	if err != nil {
		return m, err
	}

	c.add(func() error { m.host.Close(); return nil })
	m.session, m.replica = m.host.GetNoOPSession(dragonShard), replica

	open := func(_, _ uint64) statemachine.IOnDiskStateMachine {
		return &dragonState{dir: filepath.Join(dir, "state")}
	}
	return m, m.host.StartOnDiskReplica(addresses, false, open, dragonconfig.Config{
		ReplicaID:    replica,
		ShardID:      dragonShard,
		ElectionRTT:  50,
		HeartbeatRTT: 10,
		CheckQuorum:  true,
	})
}

// untilAccepted retries a request while dragonboat rejects it because it is busy or has no leader.
func untilAccepted[T any](request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for {
		result, err := request(ctx)
		if !errors.Is(err, dragonboat.ErrSystemBusy) && !errors.Is(err, dragonboat.ErrShardNotReady) ||
			ctx.Err() != nil {
			return result, err
		}
		time.Sleep(time.Millisecond)
	}
}

func (m dragonMember) put(key, value []byte) error { return m.batch([][]byte{key}, [][]byte{value}) }

func (m dragonMember) batch(keys, values [][]byte) error {
	_, err := untilAccepted(func(ctx context.Context) (statemachine.Result, error) {
		return m.host.SyncPropose(ctx, m.session, batchOf(keys, values).Dump())
	})
	return err
}

func (m dragonMember) get(key []byte, f freshness) error {
	if f == stale {
		_, err := m.host.StaleRead(dragonShard, key)
		return err
	}
	_, err := m.read(key)
	return err
}

func (m dragonMember) scan(first, limit []byte) (int, error) {
	n, err := m.read(&util.Range{Start: first, Limit: limit})
	if err != nil {
		return 0, err
	}
	return n.(int), nil
}

func (m dragonMember) read(query any) (any, error) {
	return untilAccepted(func(ctx context.Context) (any, error) { return m.host.SyncRead(ctx, dragonShard, query) })
}

// dragonState is the state machine. Each entry is a goleveldb batch. All entries of one Update call
// become a single write, which also stores the index of the last entry.
type dragonState struct {
	dir string
	db  *leveldb.DB
}

// appliedKey stores the index of the last applied entry.
var appliedKey = []byte("\x00applied")

func (s *dragonState) Open(<-chan struct{}) (applied uint64, err error) {
	if s.db, err = leveldb.OpenFile(s.dir, nil); err != nil {
		return 0, err
	}
	index, err := s.db.Get(appliedKey, nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(index), nil
}

func (s *dragonState) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	var all, one leveldb.Batch
	for _, e := range entries {
		if err := one.Load(e.Cmd); err != nil {
			return nil, err
		}
		if err := one.Replay(&all); err != nil {
			return nil, err
		}
	}

	all.Put(appliedKey, binary.BigEndian.AppendUint64(nil, entries[len(entries)-1].Index))
	return entries, s.db.Write(&all, nil)
}

// Lookup returns the value of a key, or the number of keys in a range.
func (s *dragonState) Lookup(query any) (any, error) {
	if r, ok := query.(*util.Range); ok {
		return walk(s.db.NewIterator(r, nil))
	}
	return s.db.Get(query.([]byte), nil)
}

func (s *dragonState) Close() error { return s.db.Close() }

// Sync has nothing to do, since the log is synced and never truncated.
func (*dragonState) Sync() error { return nil }

var errNoSnapshots = errors.New("the benchmark's state machine has no snapshots")

func (*dragonState) PrepareSnapshot() (any, error)                        { return nil, errNoSnapshots }
func (*dragonState) SaveSnapshot(any, io.Writer, <-chan struct{}) error   { return errNoSnapshots }
func (*dragonState) RecoverFromSnapshot(io.Reader, <-chan struct{}) error { return errNoSnapshots }
