package main

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/filter"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// openRaft starts "raft by hand": hashicorp/raft with its default configuration on goleveldb, with
// one entry per write and empty snapshots. It calls VerifyLeader before each read, which is not
// linearizable (docs/internals/upstream.md). Followers serve only stale reads.
//
// It shares no code with Skiff, and has what a careful user would take: raft-wal as it is, and
// goleveldb with a bloom filter and as much cache as Skiff.
func openRaft(dir string, c *cluster) error {
	var first *raft.Raft
	var servers []raft.Server
	for i := range 3 {
		m, err := openRaftMember(filepath.Join(dir, fmt.Sprint(i)), c)
		if err != nil {
			return err
		}
		first, c.members = cmp.Or(first, m.raft), append(c.members, m)
		servers = append(servers, raft.Server{ID: raft.ServerID(m.address), Address: m.address})
	}
	return first.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// raftCacheSize is the sum of Skiff's block cache and value cache, in bytes.
const raftCacheSize = 64 << 20

type raftMember struct {
	raft    *raft.Raft
	address raft.ServerAddress
	db      *leveldb.DB
}

func openRaftMember(dir string, c *cluster) (*raftMember, error) {
	logger, logDir := hclog.NewNullLogger(), filepath.Join(dir, "log")
	if err := os.MkdirAll(logDir, 0o700); err != nil {
		return nil, err
	}
	log, err := wal.Open(logDir, wal.WithLogger(logger))
	if err != nil {
		return nil, err
	}
	c.add(log.Close)

	db, err := leveldb.OpenFile(filepath.Join(dir, "state"), &opt.Options{
		Filter:             filter.NewBloomFilter(10),
		BlockCacheCapacity: raftCacheSize,
	})
	if err != nil {
		return nil, err
	}
	c.add(db.Close)

	cached, err := raft.NewLogCache(512, log)
	if err != nil {
		return nil, err
	}

	transport, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 3, 10*time.Second, logger)
	if err != nil {
		return nil, err
	}
	c.add(transport.Close)

	config := raft.DefaultConfig()
	config.LocalID, config.Logger = raft.ServerID(transport.LocalAddr()), logger
	r, err := raft.NewRaft(config, (*raftState)(db), cached, log, raft.NewDiscardSnapshotStore(), transport)
	if err != nil {
		return nil, err
	}
	c.add(func() error { return r.Shutdown().Error() })
	return &raftMember{r, transport.LocalAddr(), db}, nil
}

func (m *raftMember) leads() bool { return m.raft.State() == raft.Leader }

func (m *raftMember) apply(b *leveldb.Batch) error {
	f := m.raft.Apply(b.Dump(), 10*time.Second)
	if errors.Is(f.Error(), raft.ErrNotLeader) {
		return errUnsupported
	}
	if err := f.Error(); err != nil {
		return err
	}
	err, _ := f.Response().(error)
	return err
}

func (m *raftMember) put(key, value []byte) error { return m.batch([][]byte{key}, [][]byte{value}) }

func (m *raftMember) batch(keys, values [][]byte) error { return m.apply(batchOf(keys, values)) }

func (m *raftMember) verify(f freshness) error {
	if f == stale {
		return nil
	}
	err := m.raft.VerifyLeader().Error()
	if errors.Is(err, raft.ErrNotLeader) {
		return errUnsupported
	}
	return err
}

func (m *raftMember) get(key []byte, f freshness) error {
	if err := m.verify(f); err != nil {
		return err
	}
	_, err := m.db.Get(key, nil)
	return err
}

func (m *raftMember) scan(first, limit []byte) (int, error) {
	if err := m.verify(linearizable); err != nil {
		return 0, err
	}
	return walk(m.db.NewIterator(&util.Range{Start: first, Limit: limit}, nil))
}

// raftState is the state machine. Each entry is a goleveldb batch. It implements raft.BatchingFSM:
// all entries of one ApplyBatch call become a single write.
type raftState leveldb.DB

func (s *raftState) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

func (s *raftState) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	var all, one leveldb.Batch
	for i, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		err := one.Load(l.Data)
		if err == nil {
			err = one.Replay(&all)
		}
		if err != nil {
			responses[i] = err
		}
	}

	all.Put(appliedKey, binary.BigEndian.AppendUint64(nil, logs[len(logs)-1].Index))
	if err := (*leveldb.DB)(s).Write(&all, nil); err != nil {
		for i := range responses {
			responses[i] = err
		}
	}
	return responses
}

func (s *raftState) Snapshot() (raft.FSMSnapshot, error) { return emptySnapshot{}, nil }

func (s *raftState) Restore(r io.ReadCloser) error { return r.Close() }

// emptySnapshot is a raft.FSMSnapshot without data.
type emptySnapshot struct{}

func (emptySnapshot) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (emptySnapshot) Release()                             {}
