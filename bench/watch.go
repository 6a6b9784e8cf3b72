package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// watchable is a client that supports watches.
type watchable interface {
	// watch calls see for each value that is written to a key, until the setup is closed. It
	// returns when the watch is established.
	watch(s *setup, key []byte, see func(value []byte)) error
}

func watchedKey(i int) []byte { return fmt.Appendf(nil, "watched/%05d", i) }

// startWatchers starts n watchers at a member. Watcher i watches key(i).
func startWatchers(s *setup, t target, n int, key func(int) []byte, see func(value []byte)) error {
	member, ok := t(s)[0].(watchable)
	if !ok {
		return errUnsupported
	}
	for i := range n {
		if err := member.watch(s, key(i), see); err != nil {
			return fmt.Errorf("start watcher %d: %w", i+1, err)
		}
	}
	return nil
}

// delivery tracks one put until all watchers have received it.
type delivery struct {
	sequence uint64
	left     atomic.Int64
	done     chan struct{}
}

// deliver prepares an operation for one caller: a put at the leader, which lasts until all watchers
// of its key have received it.
func deliver(t target, watchers int) func(*setup) (operation, error) {
	return deliverPayload(t, watchers, nil)
}

// sequenceSize is the size of the number at the start of a delivered value.
const sequenceSize = 8

// deliverPayload is like deliver, with a payload after each value's sequence number. A watcher must
// receive it unchanged.
func deliverPayload(t target, watchers int, payload []byte) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		var current atomic.Pointer[delivery]
		current.Store(&delivery{})
		key := watchedKey(0)
		err := startWatchers(s, t, watchers, func(int) []byte { return key }, func(value []byte) {
			if !bytes.Equal(value[sequenceSize:], payload) {
				return
			}
			// A failed put may still arrive after the next put has started.
			if d := current.Load(); binary.BigEndian.Uint64(value) == d.sequence && d.left.Add(-1) == 0 {
				close(d.done)
			}
		})
		if err != nil {
			return nil, err
		}
		return func(*worker) error {
			d := &delivery{sequence: current.Load().sequence + 1, done: make(chan struct{})}
			d.left.Store(int64(watchers))
			current.Store(d)

			value := append(binary.BigEndian.AppendUint64(nil, d.sequence), payload...)
			if err := theLeader(s)[0].put(key, value); err != nil {
				return err
			}
			select {
			case <-d.done:
				return nil
			case <-time.After(putTimeout):
				return fmt.Errorf("%d watchers have not received a put after %v", d.left.Load(), putTimeout)
			}
		}, nil
	}
}

// putWatched prepares puts at the leader to keys that have one watcher each.
func putWatched(t target, watchers int) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		before := memoryInUse()
		if err := startWatchers(s, t, watchers, watchedKey, func([]byte) {}); err != nil {
			return nil, err
		}
		s.bytesPerWatcher = float64(memoryInUse()-before) / float64(watchers)
		return func(w *worker) error {
			return theLeader(s)[0].put(watchedKey(w.rand.IntN(watchers)), w.value())
		}, nil
	}
}

// memoryInUse returns the memory of live objects and of stacks.
func memoryInUse() int64 {
	drain(0)
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

func (c skiffClient) watch(s *setup, key []byte, see func(value []byte)) error {
	begun := make(chan error, 1)
	s.background.Go(func() {
		first := true
		for commit, err := range c.db.Watch(s.ctx, util.BytesPrefix(key)) {
			if first {
				begun <- err
				first = false
			}
			if err != nil {
				return
			}
			for _, change := range commit.Changes {
				see(change.Value)
			}
		}
	})
	return <-begun
}

func (c *etcdClient) watch(s *setup, key []byte, see func(value []byte)) error {
	events := c.conn().Watch(s.ctx, string(key), clientv3.WithCreatedNotify())
	if r, ok := <-events; !ok || r.Err() != nil {
		return fmt.Errorf("etcd: watch: %w", r.Err())
	}
	s.background.Go(func() {
		for r := range events {
			for _, e := range r.Events {
				see(e.Kv.Value)
			}
		}
	})
	return nil
}
