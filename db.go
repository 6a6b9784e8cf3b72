package skiff

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// DB is a handle to the replicated database, with the methods of *leveldb.DB. Get one from
// [Node.DB] or [Dial]. Most code needs only [DB.Get], [DB.Put], [DB.Delete], [DB.Write] and
// [DB.NewIterator], plus [DB.Update] for read-modify-write transactions.
//
// Slice ownership, empty keys, iterators and errors work as in goleveldb. In addition:
//   - A write that returns nil is on disk at a majority of the voters, so opt.WriteOptions.Sync has
//     no effect. A write that returns an error was not applied, unless the error matches
//     [ErrUnknownOutcome] or [ErrNotEverywhere].
//   - Reads are linearizable on every node by default; see [DB.WithConsistency].
//   - Methods without a context parameter time out after [Options.RequestTimeout], or use the
//     context set by [DB.WithContext]. Methods with a context parameter use only that context. If
//     it has no deadline, they block until there is a leader.
//   - A leaked iterator, snapshot or transaction is released after it has been garbage collected.
//     Each node or client logs one warning about leaks.
//
// A DB is safe for concurrent use. Methods such as [DB.WithContext] and [DB.WithConsistency] return
// derived handles that share its connection. Closing any of these handles closes all of them.
type DB struct {
	backend     backend
	space       keyspace.Space // the prefix that is added to all keys; see Extension
	handle      *handle
	ctx         context.Context // nil: calls get their deadlines from handle.deadlines
	consistency Consistency
	limits      session.Limits
	levels      command.Levels // the feature levels that this version supports
	commitGoal  *commitGoal    // which replicas a write waits for; nil means a quorum; see WithCommit
	onApplied   func()         // optional; called once a write is applied, before the wait for its commit level
	background  bool           // writes have low priority; see InBackground
	lease       leaseProvider  // nil: the caller has not chosen; see WithTTL
	hasRole     bool           // true for handles returned by As
	owner       backend        // the original backend, unchanged by As; Close closes it

	whileConditions []Condition // added to every write; see While
}

// handle is the state shared by a DB and the handles derived from it.
type handle struct {
	*sharedState
	ctx          context.Context // canceled by Close
	cancel       context.CancelFunc
	closed       atomic.Bool
	readOnly     atomic.Bool
	deadlines    *syncutil.Deadlines // shared contexts that expire after RequestTimeout
	hotKeys      txn.HotKeys         // keys on which transactions recently had to queue
	directWrites txn.DirectWrites    // detects an Update whose callback causes its own conflicts
	labeled      atomic.Bool         // see requireLabels
}

// sharedState is the state shared by all DBs of one node, or of one client.
type sharedState struct {
	warn      func(err error, msg string, args ...any)
	ttlLeases lease.Pool  // the leases that writes with a TTL share; see WithTTL
	leaks     leakTracker // releases leaked iterators, snapshots and transactions
	tables    knownTables // see addTable
	indexes   sync.Map    // the state of open indexes, which package table manages

	knownLevel atomic.Uint64 // cached lower bound of the cluster's feature level
}

// newSharedState returns the shared state for a node or client. background must run its argument in
// a goroutine that the node or client cancels, and waits for, when it shuts down.
func newSharedState(warn func(error, string, ...any), background func(func(context.Context))) *sharedState {
	return &sharedState{
		warn:  warn,
		leaks: leakTracker{warn: warn, background: background},
	}
}

// newDB returns a new handle for the application's keys (keyspace.Users). It can be closed
// independently of the other handles that share s.
func newDB(b backend, s *sharedState, o Options) *DB {
	h := &handle{sharedState: s, deadlines: syncutil.NewDeadlines(o.RequestTimeout)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return &DB{backend: b, owner: b, space: keyspace.Users, handle: h, limits: o.limits(), levels: o.levels}
}

// WithContext returns a handle whose calls use ctx instead of timing out after
// [Options.RequestTimeout]. Methods that take their own context ignore ctx. Iterators, snapshots
// and transactions opened through the handle use ctx for all their calls. The exception is a node's
// own iterator, which does not use ctx once it is open.
func (db *DB) WithContext(ctx context.Context) *DB {
	derived := *db
	derived.ctx = ctx
	return &derived
}

// WithConsistency returns a handle whose reads, iterators and snapshots have the given
// consistency.
func (db *DB) WithConsistency(c Consistency) *DB {
	derived := *db
	derived.consistency = c
	return &derived
}

// InBackground returns a handle whose writes have low priority. Use it for bulk data that can wait,
// such as imports and initial syncs. While there are normal writes, the leader admits one
// background command at a time, and then reserves nine tenths of the time for normal writes. A
// command batches the background writes that are queued in one process. Without normal writes,
// background writes run at full speed.
//
// A background write can be delayed for a long time, so set a context with [DB.WithContext];
// otherwise the write fails after [Options.RequestTimeout]. Do not use InBackground for work that
// must keep up with normal writes, because it would fall behind. Reads are not affected.
func (db *DB) InBackground() *DB {
	derived := *db
	derived.background = true
	return &derived
}

// callContext returns the context for a method that takes none: the one set by [DB.WithContext], or
// else one that expires after RequestTimeout.
func (db *DB) callContext() context.Context {
	if db.ctx != nil {
		return db.ctx
	}
	return db.handle.deadlines.Context()
}

// checkOpen returns leveldb.ErrClosed after Close.
func (db *DB) checkOpen() error {
	if db.handle.closed.Load() {
		return leveldb.ErrClosed
	}
	return nil
}

// checkWritable is like checkOpen, but also returns leveldb.ErrReadOnly after SetReadOnly.
func (db *DB) checkWritable() error {
	if err := db.checkOpen(); err != nil {
		return err
	}
	if db.handle.readOnly.Load() {
		return leveldb.ErrReadOnly
	}
	return nil
}

// wrap adds the operation and the node's address to an error. It returns goleveldb's errors
// unchanged. ctx is the caller's context, and may be nil.
func (db *DB) wrap(ctx context.Context, op string, err error) error {
	return wrapError(ctx, op, db.backend.Node(), err)
}

// wrapError wraps err in an [*Error] with the operation, the node's address and the write's retry
// token, if it has one. It returns nil, goleveldb's errors and an *Error unchanged.
func wrapError(ctx context.Context, op, node string, err error) error {
	if err == nil || protocol.IsLevelDB(err) {
		return err
	}
	if _, wrapped := err.(*Error); wrapped { //nolint:errorlint // a nested one belongs to another operation
		return err
	}

	if innerError(err) != nil {
		err = errs.Foreign(err) // the context's cause is the error of another operation
	}
	return &Error{
		Op:    op,
		Node:  node,
		Err:   errs.ExplainTimeout(errs.MatchContext(ctx, err), errs.ThisProcess),
		Token: Token(session.TokenOf(err)),
	}
}

// innerError returns the first *Error in an error tree, or nil. Unlike errors.As, it skips causes
// that belong to another operation (errs.Foreign), because those have no Unwrap method.
func innerError(err error) *Error {
	switch e := err.(type) { //nolint:errorlint // it unwraps by itself
	case *Error:
		return e
	case interface{ Unwrap() error }:
		return innerError(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, err := range e.Unwrap() {
			if inner := innerError(err); inner != nil {
				return inner
			}
		}
	}
	return nil
}

// Get returns the value of key, or leveldb.ErrNotFound. The caller owns the
// value.
func (db *DB) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	if err := db.checkOpen(); err != nil {
		return nil, err
	}
	ctx := db.callContext()
	value, _, err = db.backend.Get(ctx, byte(db.consistency), db.space.Name(key), ro)
	return value, db.wrap(ctx, "get", err)
}

// GetMany returns the values of keys from one snapshot, in the order of the keys. An absent key gives
// nil; an empty value does not. The caller owns the values.
//
// It is [Transaction.GetMany] in a [DB.View], so a client starts over if it loses its node. The
// snapshot costs no round trip of its own.
//
// A snapshot uses the node's cache of values only until the node applies its next write. So on a
// node with frequent writes, GetMany can take several times the CPU time of a [DB.Get] for each key.
// An embedding program should prefer Get if it needs no common snapshot, and its gets need no round
// trip, as with [StaleReads].
func (db *DB) GetMany(ctx context.Context, keys ...[]byte) (values [][]byte, err error) {
	err = db.runTransaction(ctx, txnRunner{op: "get many", readOnly: true, fn: func(tx *Tx) (err error) {
		values, err = tx.GetMany(keys...)
		return err
	}})
	return values, err
}

// Has reports whether key exists.
func (db *DB) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	if err := db.checkOpen(); err != nil {
		return false, err
	}
	ctx := db.callContext()
	ret, err = db.backend.Has(ctx, byte(db.consistency), db.space.Name(key), ro)
	return ret, db.wrap(ctx, "has", err)
}

// Put sets the value of key.
func (db *DB) Put(key, value []byte, wo *opt.WriteOptions) error {
	return db.write("put", command.Write{Ops: []command.Op{{Key: db.space.Name(key), Value: value}}})
}

// Delete removes key. Deleting a key that does not exist is not an error.
func (db *DB) Delete(key []byte, wo *opt.WriteOptions) error {
	return db.write("delete", command.Write{Ops: []command.Op{{Key: db.space.Name(key), Kind: command.OpDelete}}})
}

// Write applies a batch atomically: no reader on any node sees a partial batch.
func (db *DB) Write(batch *leveldb.Batch, wo *opt.WriteOptions) error {
	if batch == nil || batch.Len() == 0 {
		return db.checkOpen()
	}

	ops, err := opsOf(batch, db.space)
	if err != nil {
		return db.wrap(db.ctx, "write", withCause(ErrNotApplied, err))
	}
	return db.write("write", command.Write{Ops: ops})
}

// opsOf converts a batch, which may be nil, into operations whose keys have the prefix of a key
// space: the application's, or that of a [DB.Extension].
func opsOf(batch *leveldb.Batch, space keyspace.Space) ([]command.Op, error) {
	if batch == nil {
		return nil, nil
	}
	c := opCollector{space: space, ops: make([]command.Op, 0, batch.Len())}
	err := batch.Replay(&c)
	return c.ops, err
}

// opCollector implements leveldb.BatchReplay. It converts a batch's records to operations on a key
// space.
type opCollector struct {
	space     keyspace.Space
	ops       []command.Op
	keyBuffer []byte // buffer that backs the prefixed keys, to save allocations
}

func (c *opCollector) Put(key, value []byte) {
	c.ops = append(c.ops, command.Op{Key: c.prefixKey(key), Value: value})
}

func (c *opCollector) Delete(key []byte) {
	c.ops = append(c.ops, command.Op{Key: c.prefixKey(key), Kind: command.OpDelete})
}

// prefixKey returns a copy of key with the key space prefix. The copy's capacity is clipped, so
// that an append cannot overwrite the next key in keyBuffer.
func (c *opCollector) prefixKey(key []byte) []byte {
	begin := len(c.keyBuffer)
	c.keyBuffer = c.space.AppendName(c.keyBuffer, key)
	return c.keyBuffer[begin:len(c.keyBuffer):len(c.keyBuffer)]
}

// NewIterator returns an iterator over the keys in slice, or over all keys if slice is nil. The
// iterator reads a consistent snapshot of the database. The caller must release it. If the snapshot
// cannot be opened, the iterator is empty and its Error method returns the reason.
func (db *DB) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	v, err := db.openView()
	if err != nil {
		return iterator.NewEmptyIterator(db.wrap(db.ctx, "iterate", err))
	}
	defer v.Release() // the iterator holds its own reference
	return db.newIterator(db.space, v.Iterator(db.callContext, db.space.Range(slice), ro), true /* guarded */)
}

// NewKeyIterator is like [DB.NewIterator], but returns keys only: the iterator's Value method
// returns nil. Values are not sent to a client, so they cost no network transfer.
func (db *DB) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	v, err := db.openView()
	if err != nil {
		return iterator.NewEmptyIterator(db.wrap(db.ctx, "iterate", err))
	}
	defer v.Release() // the iterator holds its own reference
	return db.newIterator(db.space, v.Keys(db.callContext, db.space.Range(slice), ro), true /* guarded */).withoutValues()
}

// openView opens a read view, which is a snapshot of one node's state, with the handle's context
// and consistency. The caller must release it.
func (db *DB) openView() (database.View, error) {
	if err := db.checkOpen(); err != nil {
		return nil, err
	}
	ctx := db.callContext()
	return openView(ctx, db.backend, db.consistency)
}

// withFirstRead returns a handle for one caller, which makes that read as soon as it has opened a
// view. A client then sends both in one request. No code of the application may run between them.
func (db *DB) withFirstRead(first protocol.FirstRead) *DB {
	r, isClient := db.backend.(*remote)
	if !isClient {
		return db
	}

	first.Space = db.space
	derived := *db
	derived.backend = &remote{Client: r.Client, first: new(first)}
	return &derived
}

// GetSnapshot returns a snapshot of the database. The caller must release it.
func (db *DB) GetSnapshot() (*Snapshot, error) {
	v, err := db.openView()
	if err != nil {
		return nil, db.wrap(db.ctx, "open snapshot", err)
	}
	state := new(snapshotState)
	state.guard = guardAgainstLeak(&db.handle.leaks, state, "a snapshot", v.Release)
	return &Snapshot{db: db, view: v, state: state}, nil
}

// GetProperty returns a goleveldb property, such as "leveldb.stats", from the node that serves this
// handle.
func (db *DB) GetProperty(name string) (value string, err error) {
	if err := db.checkOpen(); err != nil {
		return "", err
	}
	ctx := db.callContext()
	value, err = db.backend.Property(ctx, name)
	return value, db.wrap(ctx, "get property", err)
}

// Stats fills s with goleveldb's statistics from the node that serves this handle.
func (db *DB) Stats(s *leveldb.DBStats) error {
	if err := db.checkOpen(); err != nil {
		return err
	}

	ctx := db.callContext()
	stats, err := requestDBStats.send(ctx, db.backend, nil)
	if err == nil {
		*s = stats
	}
	return db.wrap(ctx, "get statistics", err)
}

// SizeOf estimates how many bytes each key range occupies on the disk of the node that serves this
// handle. Recent writes that are not yet flushed to an SSTable are not counted.
func (db *DB) SizeOf(ranges []util.Range) (leveldb.Sizes, error) {
	if err := db.checkOpen(); err != nil {
		return nil, err
	}

	ctx := db.callContext()
	prefixed := make([]util.Range, len(ranges))
	for i := range ranges {
		prefixed[i] = *db.space.Range(&ranges[i])
	}

	sizes, err := requestSizeOf.send(ctx, db.backend, prefixed)
	return sizes, db.wrap(ctx, "size", err)
}

// CompactRange compacts a range of keys on the node that serves this handle. The zero range
// means all keys.
func (db *DB) CompactRange(r util.Range) error {
	if err := db.checkWritable(); err != nil {
		return err
	}
	ctx := db.callContext()
	_, err := requestCompact.send(ctx, db.backend, *db.space.Range(&r))
	return db.wrap(ctx, "compact", err)
}

// SetReadOnly makes all later writes and compactions fail with leveldb.ErrReadOnly. It affects this
// handle and all handles that share its connection.
func (db *DB) SetReadOnly() error {
	if err := db.checkWritable(); err != nil {
		return err
	}
	if err := db.checkMayAffectOthers(); err != nil {
		return db.wrap(db.ctx, "set read-only", err)
	}

	db.handle.readOnly.Store(true)
	return nil
}

// Close closes this handle and all handles that share its connection. Their watches fail with
// leveldb.ErrClosed. Their leases and locks are no longer renewed, and expire. Close does not stop
// the node. A second Close returns leveldb.ErrClosed.
func (db *DB) Close() error {
	if err := db.checkOpen(); err != nil {
		return err
	}
	if err := db.checkMayAffectOthers(); err != nil {
		return db.wrap(db.ctx, "close", err)
	}

	if !db.handle.closed.CompareAndSwap(false, true) {
		return leveldb.ErrClosed
	}
	db.handle.cancel()
	return db.wrap(db.ctx, "close", db.owner.close())
}

// NodeStats returns [Node.Stats] of the node that serves this handle.
func (db *DB) NodeStats(ctx context.Context) (Stats, error) {
	if err := db.checkOpen(); err != nil {
		return Stats{}, err
	}
	s, err := requestStats.send(ctx, db.backend, nil)
	return s, db.wrap(ctx, "get node statistics", err)
}

// Checksum returns [Node.Checksum] of the node that serves this handle.
func (db *DB) Checksum(ctx context.Context) (Checksum, error) {
	return db.ChecksumAt(ctx, 0)
}

// ChecksumAt returns the checksum of the state at a future log index. Use it to compare nodes while
// writes continue: ask all nodes for the same index, slightly ahead of the current index. If the
// node has already passed the index, or does not reach it within [Timing.RPCTimeout], ChecksumAt
// hashes the current state instead. [Checksum.Index] reports the index that was used.
func (db *DB) ChecksumAt(ctx context.Context, index uint64) (Checksum, error) {
	if err := db.checkOpen(); err != nil {
		return Checksum{}, err
	}
	c, err := db.backend.checksum(ctx, index)
	return c, db.wrap(ctx, "checksum", err)
}

// dbIterator is the iterator that DB, Snapshot and Transaction return.
//
// The leak tracker can release it as soon as it is unreachable, even during its last method call.
// Each method therefore keeps the receiver alive until its call on keys has returned. Slices from
// Key and Value stay valid after the release, because they are copies that are never reused.
type dbIterator struct {
	keys     *keyspace.Iterator
	db       *DB
	keysOnly bool // hides values, which local iterators still return
	guard    leakGuard

	iteratorErrors *uncheckedErrors // the transaction's record of failed iterators; nil outside one
}

// newIterator wraps an iterator over prefixed keys, and strips the key space prefix. If guarded is
// set, the leak tracker releases the iterator when it becomes unreachable. Iterators of [DB.Update]
// and [DB.View] need no guard, because their transaction releases them.
func (db *DB) newIterator(space keyspace.Space, prefixed iterator.Iterator, guarded bool) *dbIterator {
	it := &dbIterator{keys: space.Iterator(prefixed), db: db}
	if guarded {
		it.guard = guardAgainstLeak(&db.handle.leaks, it, "an iterator", prefixed.Release)
	}
	return it
}

func (it *dbIterator) withoutValues() *dbIterator {
	it.keysOnly = true
	return it
}

func (it *dbIterator) First() bool          { return it.afterMove(it.keys.First()) }
func (it *dbIterator) Last() bool           { return it.afterMove(it.keys.Last()) }
func (it *dbIterator) Next() bool           { return it.afterMove(it.keys.Next()) }
func (it *dbIterator) Prev() bool           { return it.afterMove(it.keys.Prev()) }
func (it *dbIterator) Seek(key []byte) bool { return it.afterMove(it.keys.Seek(key)) }

// afterMove passes through ok, the result of a move. In a transaction it records a failed move, so
// that the commit fails unless the caller has checked Error; see uncheckedErrors.
func (it *dbIterator) afterMove(ok bool) bool {
	if !ok && it.iteratorErrors != nil {
		it.iteratorErrors.add(it.keys, it.keys.Error())
	}
	runtime.KeepAlive(it)
	return ok
}

func (it *dbIterator) Valid() bool {
	valid := it.keys.Valid()
	runtime.KeepAlive(it)
	return valid
}

func (it *dbIterator) Key() []byte {
	key := it.keys.Key()
	runtime.KeepAlive(it)
	return key
}

func (it *dbIterator) Value() []byte {
	if it.keysOnly {
		return nil
	}
	value := it.keys.Value()
	runtime.KeepAlive(it)
	return value
}

func (it *dbIterator) Error() error {
	if it.iteratorErrors != nil {
		it.iteratorErrors.markChecked(it.keys)
	}
	err := it.keys.Error()
	runtime.KeepAlive(it)
	return err
}

func (it *dbIterator) SetReleaser(r util.Releaser) {
	it.keys.SetReleaser(r)
	runtime.KeepAlive(it)
}

func (it *dbIterator) Release() {
	it.guard.stop()
	it.keys.Release()
	runtime.KeepAlive(it)
}

// Consistency is the consistency level of reads; see [DB.WithConsistency].
type Consistency uint8

const (
	// LinearizableReads see every write that was acknowledged, or seen by another linearizable
	// read, anywhere in the cluster before the read started. This is the default. The node gets a
	// read index from the leader (Ongaro's thesis, section 6.4), and then reads its local data. The
	// leader confirms its leadership with one round trip to a majority, which all waiting reads
	// share. With three voters, a follower's request is itself that confirmation.
	LinearizableReads Consistency = iota

	// LeaseReads skip that round trip and rely on the leader lease. After a majority has
	// acknowledged a heartbeat, the leader assumes for [Timing.LeaderLease] that no other leader
	// was elected. (The lease is shorter if a follower has a shorter HeartbeatTimeout.) The first
	// lease read after each election costs the round trip. From then on, the cluster needs a
	// HeartbeatTimeout to replace that leader if its process dies.
	//
	// Lease reads are linearizable as long as clocks run at the same rate. A read can be stale if,
	// within one HeartbeatTimeout, the leader's clock falls behind by more than
	// HeartbeatTimeout-LeaderLease. That can happen when a virtual machine is paused together with
	// its monotonic clock, or when the leader is suspended for that long between reading its clock
	// and replying.
	LeaseReads

	// StaleReads read the local state of the node that serves the handle. They contact no other
	// node, and work without a leader. The state is a prefix of the committed log: batches are
	// atomic, no write is undone, and the state never moves backwards while the node runs. After a
	// crash or a repair, the node can serve an older state until it has caught up. On a node that
	// has just joined, they wait for its first copy of the data.
	//
	// A follower usually applies a write 10 ms after the leader; in large clusters the delay is 3
	// ms per member. A partitioned node can be arbitrarily far behind.
	StaleReads
)

func (c Consistency) String() string {
	switch c {
	case LinearizableReads:
		return "linearizable"
	case LeaseReads:
		return "lease"
	case StaleReads:
		return "stale"
	}
	return fmt.Sprintf("Consistency(%d)", uint8(c))
}

// ReadConsensus is a read barrier. It blocks until this node has applied every write that was
// acknowledged anywhere in the cluster before the call. When it returns nil, [StaleReads] on this
// node see all these writes.
func (n *Node) ReadConsensus(ctx context.Context) error {
	err := n.database.Await(ctx, protocol.LinearizableReads)
	return n.wrapIfError(ctx, "read consensus", err)
}
