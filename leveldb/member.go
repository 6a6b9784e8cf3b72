package leveldb

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
)

// member is this machine's node in the Raft group of one database. A repair replaces DB, node and
// watcher, but only before OpenFile returns.
type member struct {
	*skiff.DB
	replica     *replica
	path, group string
	node        *skiff.Node
	watcher     *nodeWatcher
	tasks       sync.WaitGroup // goroutines that use the node; stopNode waits for them
	migrated    bool           // ensureMigrated has succeeded
}

func (m *member) snapshot() (snapshot, error)       { return m.GetSnapshot() }
func (m *member) transaction() (transaction, error) { return m.OpenTransaction() }

// start starts this machine's node for the database, and returns the database once this machine may
// use it. A passive machine restarts its node if that repairs it, since the program has read
// nothing yet. After an error, the node is stopped.
func (m *member) start(o *opt.Options) (db backend, err error) {
	network, err := m.replica.register(m.group, m.path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, m.stop())
		}
	}()
	failover := m.replica.exclusive && !o.GetReadOnly()
	for { // the node limits the number of its repairs
		if err := m.startNode(network, failover); err != nil {
			return nil, err
		}
		ctx := m.watcher.usable // OpenFile takes no context; the node logs what it waits for
		if db, err = m.awaitDatabase(ctx, o); err == nil {
			return db, nil
		}
		if failover && errors.Is(err, skiff.ErrCorrupt) && m.needsRepair(ctx) {
			err = errRepairable // the damage has hit the migration's or the lock's own keys
		}
		if err = cmp.Or(context.Cause(ctx), err); !errors.Is(err, errRepairable) {
			return nil, err
		}
		m.log().Warn("this machine's replica is damaged; restarting its node to repair it")
		if err := m.stopNode(); err != nil && !errors.Is(err, skiff.ErrCorrupt) { // a store may report its damage on closing
			return nil, err
		}
	}
}

// startNode starts a new node and its watcher, and passes the node to [Config.OnNode].
func (m *member) startNode(network *skiff.Network, failover bool) (err error) {
	options := groupopts.Group(m.replica.options, network, m.group)
	if initial := m.initialMembers(); len(initial) > 1 {
		options.Expect = len(initial) // bootstrap only when all machines have started
	}
	if m.node, err = skiff.New(network.Address(m.group), options); err != nil {
		return err
	}
	m.watcher = newNodeWatcher(m.node)
	if err := m.node.Start(m.replica.startContext); err != nil {
		return err
	}
	m.tasks.Go(func() { m.watcher.run(m.log(), failover) })
	if m.replica.onNode != nil {
		m.replica.onNode(m.group, m.node)
	}
	return nil
}

// awaitDatabase waits for a quorum, for the migration and, if necessary, for the lock.
func (m *member) awaitDatabase(ctx context.Context, o *opt.Options) (backend, error) {
	if err := m.node.WaitReady(ctx); err != nil {
		return nil, err
	}
	m.DB = m.node.DB()
	if !m.migrated { // a second check would fail with ErrorIfExist
		if err := m.ensureMigrated(ctx, o); err != nil {
			return nil, err
		}
		m.migrated = true
	}
	m.DB = m.WithConsistency(m.replica.reads)
	return m.open(ctx, o)
}

// Close closes the database, and stops this machine's node.
func (m *member) Close() error {
	if err := m.DB.Close(); err != nil {
		return err
	}
	return m.stop()
}

// stopTimeout is how long Close waits for a hung disk.
const stopTimeout = 10 * time.Second

// stop stops the node, and unregisters the database.
func (m *member) stop() error { return errors.Join(m.stopNode(), m.replica.unregister(m.group)) }

// stopNode stops the node, if there is one, and waits for the goroutines that use it.
func (m *member) stopNode() error {
	if m.node == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	err := m.node.Stop(ctx)
	m.watcher.cancel(skiff.ErrNotRunning) // a node with a hung disk may still be stopping
	m.tasks.Wait()
	return err
}
