package leveldb

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/lock"
)

// member is this machine's node in the Raft group of one database. A repair replaces DB, node and
// watcher, but only before start returns.
type member struct {
	*skiff.DB
	replica     *replica
	network     *skiff.Network
	path, group string
	node        *skiff.Node
	watcher     *nodeWatcher
	tasks       sync.WaitGroup // goroutines that use the node; stopNode waits for them
	onlyVoter   atomic.Bool    // see trackVoters
	active      atomic.Bool    // this machine has taken the lock

	started chan struct{} // closed when start has returned
	backend backend       // the result of start; nil after an error
	isOpen  bool          // OpenFile has returned the backend, or is about to; guarded by replica.mu

	marking sync.Mutex // held during markIfHasKeys, which a passive machine also calls in the background

	// The results of ensureMigrated:
	migrated       bool
	clusterID      string
	pathWasMissing bool                     // the path had neither a marker nor data
	localDB        importleveldb.Inspection // the goleveldb that the marker has yet to replace
}

func (m *member) snapshot() (snapshot, error)       { return m.GetSnapshot() }
func (m *member) transaction() (transaction, error) { return m.OpenTransaction() }

// start starts this machine's node for the database, and sets m.backend once this machine may use
// it. A passive machine restarts its node if that repairs it, since the program has read nothing
// yet. After an error, the member is stopped. ctx applies to this call only.
func (m *member) start(ctx context.Context, mode openMode) error {
	defer close(m.started)
	defer m.replica.flushLog()

	err := m.startOnce(ctx, mode)
	for ctx.Err() == nil && errors.Is(err, errRepairable) { // the node limits the number of its repairs
		m.log().Warn("this machine's replica is damaged; restarting its node to repair it")
		// a store may report its damage on closing
		if err = m.stopNode(); err == nil || errors.Is(err, skiff.ErrCorrupt) {
			err = m.startOnce(ctx, mode)
		}
	}

	if err == nil {
		return nil
	}
	err = cmp.Or(errs.ContextCause(ctx), err)
	if stopErr := m.stop(); stopErr != nil { // not joined to err, since os.IsExist does not unwrap
		m.log().Warn("could not stop the node", "reason", stopErr)
	}
	return err
}

// startOnce is start with one node. It returns errRepairable if that node has to restart.
func (m *member) startOnce(ctx context.Context, mode openMode) error {
	failover := m.replica.exclusive && !mode.readOnly
	if err := m.startNode(ctx, failover); err != nil {
		return err
	}

	// Each failure cancels watcher.usable, so its cause is the first one, and not a later symptom.
	watcher := m.watcher
	giveUp := func() { watcher.cancel(ctx.Err()) }
	detach := context.AfterFunc(ctx, giveUp) // watcher.usable outlives this call
	activeLock, err := m.awaitDatabase(watcher.usable, mode)
	if failover && errors.Is(err, skiff.ErrCorrupt) && m.needsRepair(watcher.usable) {
		err = errRepairable // the damage has hit the migration's or the lock's own keys
	}

	if !detach() {
		giveUp()
	} else if err != nil {
		watcher.cancel(err)
	}
	if err := context.Cause(watcher.usable); err != nil {
		if activeLock != nil {
			_ = releaseLock(activeLock) // otherwise the next start revokes it
		}
		return err
	}

	m.backend = m.newBackend(activeLock)
	return nil
}

// startNode starts a new node and its watcher, and passes the node to [Config.OnNode].
func (m *member) startNode(ctx context.Context, failover bool) (err error) {
	options := groupopts.Group(m.replica.options, m.network, m.group)
	if m.replica.exclusive {
		options.RetryCount = 0 // a limit would let reads fail during an election
	}

	if m.node, err = skiff.New(m.network.Address(m.group), options); err != nil {
		return err
	}
	m.watcher = newNodeWatcher(m.node)

	starting, cancel := context.WithCancel(admin.WithActive(m.replica.startContext, m.active.Load))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)() // a repair makes Start slow
	if err := m.node.Start(starting); err != nil {
		return err
	}

	m.tasks.Go(func() { m.watcher.run(m.log(), failover) })
	if m.replica.onNode != nil {
		m.replica.onNode(m.group, m.node)
	}
	return nil
}

// awaitDatabase waits for a quorum, for the migration and, if necessary, for the lock. A read-only
// handle does not need the lock. With ActiveAll, awaitDatabase fails if a machine holds the lock.
// activeLock is nil unless this machine has taken it.
func (m *member) awaitDatabase(ctx context.Context, mode openMode) (activeLock *lock.Lock, err error) {
	if err := m.node.WaitReady(ctx); err != nil {
		return nil, err
	}
	m.DB = m.node.DB().WithContext(ctx)

	if !m.migrated { // a second check would fail with ErrorIfExist
		if err := m.ensureMigrated(ctx, mode); err != nil {
			return nil, err
		}
		m.migrated = true
	}

	switch {
	case mode.readOnly:
		return nil, nil
	case m.replica.exclusive:
		m.tasks.Go(func() { m.trackVoters(ctx) })
		return m.awaitLock(ctx, mode)
	}

	if err := checkUnlocked(ctx, m.DB); err != nil {
		return nil, err
	}
	if mode.waitOnly {
		return nil, m.markIfHasKeys(ctx)
	}
	return nil, nil
}

// newBackend returns the database for the program. activeLock is the result of awaitDatabase.
func (m *member) newBackend(activeLock *lock.Lock) backend {
	// goleveldb's API cannot choose a TTL, so each put replaces its key, also in a transaction.
	m.DB = m.node.DB().WithConsistency(m.replica.reads).WithoutTTL()
	switch {
	case activeLock != nil:
		return m.activate(activeLock)
	case m.replica.exclusive && m.replica.options.RequestTimeout == 0:
		m.DB = m.WithContext(context.Background()) // a read-only handle waits too, until its node stops
	}
	return m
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
func (m *member) stop() error {
	defer m.replica.flushLog()
	return errors.Join(m.stopNode(), m.replica.unregister(m.group))
}

// stopNode stops the node, if there is one, and waits for the goroutines that use it.
func (m *member) stopNode() error {
	if m.node == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	err := m.node.Stop(ctx)
	m.watcher.cancel(skiff.ErrNotRunning)   // a node with a hung disk may still be stopping
	if !errors.Is(err, skiff.ErrStopping) { // otherwise a task may be blocked on that disk
		m.tasks.Wait()
	}

	if errors.Is(err, skiff.ErrStillVoter) { // the node has logged it, and a repair must still restart it
		return nil
	}
	return err
}
