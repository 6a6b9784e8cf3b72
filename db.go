package skiff

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"runtime"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// DB is the replicated database, with the methods of *leveldb.DB. New code uses [DB.Get],
// [DB.Put], [DB.Delete], [DB.Write] and [DB.NewIterator], and [DB.Update] for what reads and
// writes.
//
// Ownership of slices, empty keys, iterators and errors are as in goleveldb. In addition:
//
//   - A write that returned nil is on disk at a majority of the voters, so opt.WriteOptions.Sync
//     has no effect. A write that returned an error was not applied, unless
//     errors.Is(err, [ErrUnknownOutcome]).
//   - Reads are linearizable on every node, see [DB.WithConsistency].
//   - Methods without a context time out after [Options.RequestTimeout], or when the context given
//     to [DB.WithContext] ends. Methods with a context use only that one: without a deadline they
//     wait until there is a leader.
//   - An iterator, snapshot or transaction that the caller forgets to release is released after it
//     has been garbage collected, with one warning per node or client.
//
// A DB is safe for concurrent use. [DB.WithContext] and [DB.WithConsistency] return handles that
// share its connection: closing one of them closes all.
type DB struct {
	backend     backend
	space       keyspace.Space
	handle      *handle
	ctx         context.Context // nil: each call gets its deadline from handle.deadlines
	consistency Consistency
	limits      session.Limits
	levels      command.Levels
	commit      *commitGoal // nil: a quorum is enough
	applied     func()      // with commit: called when a write is applied, before it is there; may be nil
	background  bool        // see InBackground
	lease       leaseholder // nil: what is written stays; see WithTTL
	while       []Condition // of all writes, see While
	limited     bool        // made by As
	owner       backend     // the one to close
}

// handle is shared by a DB and the handles derived from it.
type handle struct {
	*source
	open      context.Context // canceled by Close
	close     context.CancelFunc
	closed    atomic.Bool
	readOnly  atomic.Bool
	deadlines *syncutil.Deadlines
	crowds    txn.Crowds
	own       txn.OwnWrites
	level     atomic.Uint64 // a feature level that the cluster has reached
}

// source is shared by all handles of one node, or of one client.
type source struct {
	warn     func(err error, msg string, args ...any)
	expiring ends // see WithTTL
	leaks    leaks

	warnedOfIn atomic.Bool // see Tx.warnIgnoredOptions
}

// newSource returns the source of a node or client. background runs a function in a goroutine that
// ends with the node or client, and for which it waits.
func newSource(warn func(error, string, ...any), background func(func(context.Context))) *source {
	return &source{
		warn:     warn,
		expiring: ends{using: make(chan struct{}, 1)},
		leaks:    leaks{warn: warn, background: background},
	}
}

func newDB(b backend, s *source, o Options) *DB {
	h := &handle{source: s, deadlines: syncutil.NewDeadlines(o.RequestTimeout)}
	h.open, h.close = context.WithCancel(context.Background())
	return &DB{backend: b, owner: b, space: keyspace.Users, handle: h, limits: o.limits(), levels: o.levels}
}

// WithContext returns a handle whose calls end with ctx instead of after
// [Options.RequestTimeout]. Methods that take a context of their own ignore it. Iterators,
// snapshots and transactions opened through the handle use ctx for all their calls.
func (db *DB) WithContext(ctx context.Context) *DB {
	view := *db
	view.ctx = ctx
	return &view
}

// WithConsistency returns a handle whose reads, iterators and snapshots have the given
// consistency.
func (db *DB) WithConsistency(c Consistency) *DB {
	view := *db
	view.consistency = c
	return &view
}

// InBackground returns a handle whose writes let others go first, for large amounts of data that can wait,
// such as imports and first copies. While others write, the leader takes one command of all such handles at a
// time, with as many writes as are waiting in a program, and then leaves nine tenths of the time to the others.
// If nobody else writes, these writes are as fast as others.
//
// A write can wait for long, so give it a context with [DB.WithContext]: without one it fails after
// [Options.RequestTimeout]. What has to keep up with the writes of others does not belong here, since it would
// fall behind. Reads are not affected, and a leader of version 0.1 makes no difference between writes.
func (db *DB) InBackground() *DB {
	view := *db
	view.background = true
	return &view
}

// callContext returns the context for one call.
func (db *DB) callContext() context.Context {
	if db.ctx != nil {
		return db.ctx
	}
	return db.handle.deadlines.Context()
}

func (db *DB) ok() error {
	if db.handle.closed.Load() {
		return leveldb.ErrClosed
	}
	return nil
}

func (db *DB) writable() error {
	if err := db.ok(); err != nil {
		return err
	}
	if db.handle.readOnly.Load() {
		return leveldb.ErrReadOnly
	}
	return nil
}

// wrap adds the operation and the node to an error. Errors of goleveldb stay as they are. ctx is the
// caller's context, nil if there is none.
func (db *DB) wrap(ctx context.Context, op string, err error) error {
	return wrapError(ctx, op, db.backend.Node(), err)
}

func wrapError(ctx context.Context, op, node string, err error) error {
	if err == nil || protocol.IsLevelDB(err) {
		return err
	}
	if _, wrapped := err.(*Error); wrapped { //nolint:errorlint // a nested one belongs to another operation
		return err
	}
	if innerError(err) != nil {
		err = errs.Foreign(err) // the context has ended with the error of another operation
	}
	return &Error{Op: op, Node: node, Err: errs.MatchContext(ctx, err), Token: Token(session.TokenOf(err))}
}

// innerError returns the first *Error in a tree of errors, nil if there is none. Unlike errors.As, it
// does not find those in causes which belong to another operation, since they have no Unwrap.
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
	if err := db.ok(); err != nil {
		return nil, err
	}
	ctx := db.callContext()
	value, _, err = db.backend.Get(ctx, byte(db.consistency), db.space.Name(key), ro)
	return value, db.wrap(ctx, "get", err)
}

// Has reports whether key exists.
func (db *DB) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	if err := db.ok(); err != nil {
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

// Write applies a batch atomically: no reader on any node sees a part of it.
func (db *DB) Write(batch *leveldb.Batch, wo *opt.WriteOptions) error {
	if batch == nil || batch.Len() == 0 {
		return db.ok()
	}
	ops, err := opsOf(batch, db.space)
	if err != nil {
		return db.wrap(db.ctx, "write", withCause(ErrNotApplied, err))
	}
	return db.write("write", command.Write{Ops: ops})
}

// opsOf returns the operations of a batch of keys in a space. The batch may be nil.
func opsOf(batch *leveldb.Batch, space keyspace.Space) ([]command.Op, error) {
	if batch == nil {
		return nil, nil
	}
	c := opCollector{space: space, ops: make([]command.Op, 0, batch.Len())}
	err := batch.Replay(&c)
	return c.ops, err
}

// opCollector implements leveldb.BatchReplay.
type opCollector struct {
	space keyspace.Space
	ops   []command.Op
	names []byte // the latest ones, in one piece of memory
}

func (c *opCollector) Put(key, value []byte) {
	c.ops = append(c.ops, command.Op{Key: c.name(key), Value: value})
}

func (c *opCollector) Delete(key []byte) {
	c.ops = append(c.ops, command.Op{Key: c.name(key), Kind: command.OpDelete})
}

func (c *opCollector) name(key []byte) []byte {
	begin := len(c.names)
	c.names = c.space.AppendName(c.names, key)
	return c.names[begin:len(c.names):len(c.names)]
}

func (db *DB) write(op string, w command.Write) error {
	ctx := db.callContext()
	_, err := db.propose(ctx, op, session.NewWrite(w))
	return err
}

// propose applies a write.
func (db *DB) propose(ctx context.Context, op string, w *session.Write) (session.Receipt, error) {
	if db.lease != nil {
		return db.proposeLeased(ctx, op, w)
	}
	if db.while != nil {
		return db.proposeWhile(ctx, op, w)
	}
	if err := db.writable(); err != nil {
		return session.Receipt{}, err
	}
	if err := db.limits.Check(w.Write); err != nil {
		return session.Receipt{}, db.tooLarge(op, err)
	}
	if level := db.levels.Needed(command.KindWrite, w.Write); level > 1 {
		if err := db.require(ctx, level); err != nil {
			return session.Receipt{}, db.wrap(ctx, op, err)
		}
	}
	w.Background = db.background
	write := db.backend.Write
	if db.commit != nil {
		write = db.writeWithCommit
	}
	r, err := write(ctx, w)
	if err == nil {
		db.handle.own.Wrote(op == commitOp, w.Ops)
	}
	return r, db.wrap(ctx, op, err)
}

func (db *DB) tooLarge(op string, err error) error {
	return &Error{Op: op, Node: db.backend.Node(), Kind: ErrTooLarge, Err: err}
}

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil, in a
// snapshot of the database. The caller must release it. If the snapshot could not be opened, the
// iterator is empty and its Error method returns why.
func (db *DB) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	v, err := db.openView()
	if err != nil {
		return iterator.NewEmptyIterator(db.wrap(db.ctx, "iterate", err))
	}
	defer v.Release() // the iterator keeps it open
	return db.newIterator(db.space, v.Iterator(db.callContext, db.space.Range(slice), ro), true)
}

// NewKeyIterator is [DB.NewIterator] without values: its Value method returns nil. A client does not receive them, so it
// walks over the keys of large values as fast as over others.
func (db *DB) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	v, err := db.openView()
	if err != nil {
		return iterator.NewEmptyIterator(db.wrap(db.ctx, "iterate", err))
	}
	defer v.Release() // the iterator keeps it open
	return db.newIterator(db.space, v.Keys(db.callContext, db.space.Range(slice), ro), true).withoutValues()
}

func (db *DB) openView() (database.View, error) {
	if err := db.ok(); err != nil {
		return nil, err
	}
	ctx := db.callContext()
	return openView(ctx, db.backend, db.consistency)
}

// GetSnapshot returns a snapshot of the database. The caller must release it.
func (db *DB) GetSnapshot() (*Snapshot, error) {
	v, err := db.openView()
	if err != nil {
		return nil, db.wrap(db.ctx, "open snapshot", err)
	}
	life := new(snapshotLife)
	life.guard = guardAgainstLeak(&db.handle.leaks, life, "a snapshot", v.Release)
	return &Snapshot{db, v, life}, nil
}

// GetProperty returns a property of the goleveldb of the node that serves this handle, such as
// "leveldb.stats". The names are goleveldb's.
func (db *DB) GetProperty(name string) (value string, err error) {
	if err := db.ok(); err != nil {
		return "", err
	}
	ctx := db.callContext()
	value, err = db.backend.Property(ctx, name)
	return value, db.wrap(ctx, "get property", err)
}

// Stats fills s with statistics of the goleveldb of the node that serves this handle.
func (db *DB) Stats(s *leveldb.DBStats) error {
	if err := db.ok(); err != nil {
		return err
	}
	ctx := db.callContext()
	stats, err := requestDBStats.at(ctx, db.backend, nil)
	if err == nil {
		*s = stats
	}
	return db.wrap(ctx, "get statistics", err)
}

// SizeOf estimates the size of ranges of keys, in bytes on the disk of the node that serves this
// handle. Recent writes, which are not in a table yet, are not counted.
func (db *DB) SizeOf(ranges []util.Range) (leveldb.Sizes, error) {
	if err := db.ok(); err != nil {
		return nil, err
	}
	ctx := db.callContext()
	names := make([]util.Range, len(ranges))
	for i := range ranges {
		names[i] = *db.space.Range(&ranges[i])
	}
	sizes, err := requestSizeOf.at(ctx, db.backend, names)
	return sizes, db.wrap(ctx, "size", err)
}

// CompactRange compacts a range of keys on the node that serves this handle. The zero range
// means all keys.
func (db *DB) CompactRange(r util.Range) error {
	if err := db.writable(); err != nil {
		return err
	}
	ctx := db.callContext()
	_, err := requestCompact.at(ctx, db.backend, *db.space.Range(&r))
	return db.wrap(ctx, "compact", err)
}

// SetReadOnly makes writes and compactions through this handle, and through those that share its
// connection, fail with leveldb.ErrReadOnly from now on.
func (db *DB) SetReadOnly() error {
	if err := db.writable(); err != nil {
		return err
	}
	if err := db.mayAffectOthers(); err != nil {
		return db.wrap(db.ctx, "set read-only", err)
	}
	db.handle.readOnly.Store(true)
	return nil
}

// Close closes this handle and those that share its connection. Their watches end with
// leveldb.ErrClosed. Their leases and locks are no longer renewed, and expire. Close does not stop
// the node. A second Close returns leveldb.ErrClosed.
func (db *DB) Close() error {
	if err := db.ok(); err != nil {
		return err
	}
	if err := db.mayAffectOthers(); err != nil {
		return db.wrap(db.ctx, "close", err)
	}
	if !db.handle.closed.CompareAndSwap(false, true) {
		return leveldb.ErrClosed
	}
	db.handle.close()
	return db.wrap(db.ctx, "close", db.owner.close())
}

// NodeStats returns [Node.Stats] of the node that serves this handle.
func (db *DB) NodeStats(ctx context.Context) (Stats, error) {
	if err := db.ok(); err != nil {
		return Stats{}, err
	}
	s, err := requestStats.at(ctx, db.backend, nil)
	return s, db.wrap(ctx, "get node statistics", err)
}

// Checksum is [Node.Checksum] of the node that serves this handle.
func (db *DB) Checksum(ctx context.Context) (Checksum, error) {
	return db.ChecksumAt(ctx, 0)
}

// ChecksumAt returns the checksum of the state at a future log index. Use it to compare nodes while
// writes continue: ask all of them for the same index, a little ahead of the current one. If the
// node has already passed the index, or does not reach it within [Timing.RPCTimeout], the checksum
// is that of the current state. [Checksum.Index] is the actual index.
func (db *DB) ChecksumAt(ctx context.Context, index uint64) (Checksum, error) {
	if err := db.ok(); err != nil {
		return Checksum{}, err
	}
	c, err := db.backend.checksum(ctx, index)
	return c, db.wrap(ctx, "checksum", err)
}

// Snapshot is the database at one log index, with the methods of *leveldb.Snapshot. It is safe for
// concurrent use.
type Snapshot struct {
	db   *DB
	view database.View
	life *snapshotLife
}

// snapshotLife is shared by the handles of a snapshot. The view is released when it becomes
// unreachable, so methods keep their receiver alive while they use the view.
type snapshotLife struct {
	released atomic.Bool
	guard    guard
}

// String returns a description for logs.
func (s *Snapshot) String() string { return "skiff.Snapshot on " + s.db.backend.Node() }

func (s *Snapshot) ok() error {
	if s.life.released.Load() {
		return leveldb.ErrSnapshotReleased
	}
	return s.db.ok()
}

// Get returns the value of key, or leveldb.ErrNotFound. The caller owns the
// value.
func (s *Snapshot) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	if err := s.ok(); err != nil {
		return nil, err
	}
	defer runtime.KeepAlive(s)
	ctx := s.db.callContext()
	value, _, err = s.view.Get(ctx, s.db.space.Name(key), ro)
	return value, s.db.wrap(ctx, "get from snapshot", err)
}

// Has reports whether key exists.
func (s *Snapshot) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	if err := s.ok(); err != nil {
		return false, err
	}
	defer runtime.KeepAlive(s)
	ctx := s.db.callContext()
	ret, err = s.view.Has(ctx, s.db.space.Name(key), ro)
	return ret, s.db.wrap(ctx, "has in snapshot", err)
}

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil. The
// caller must release it. It stays valid after the snapshot is released.
func (s *Snapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	if err := s.ok(); err != nil {
		return iterator.NewEmptyIterator(err)
	}
	defer runtime.KeepAlive(s)
	return s.db.newIterator(s.db.space, s.view.Iterator(s.db.callContext, s.db.space.Range(slice), ro), true)
}

// NewKeyIterator is [Snapshot.NewIterator] without values, see [DB.NewKeyIterator].
func (s *Snapshot) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	if err := s.ok(); err != nil {
		return iterator.NewEmptyIterator(err)
	}
	defer runtime.KeepAlive(s)
	return s.db.newIterator(s.db.space, s.view.Keys(s.db.callContext, s.db.space.Range(slice), ro), true).withoutValues()
}

// Version returns the index of the last log entry that the snapshot includes. No key in the
// snapshot has a greater version, and every later write has.
func (s *Snapshot) Version() (uint64, error) {
	if err := s.ok(); err != nil {
		return 0, err
	}
	defer runtime.KeepAlive(s)
	version, err := s.view.Version()
	return version, s.db.wrap(s.db.ctx, "get version of snapshot", err)
}

// GetVersioned is [DB.GetVersioned] for the snapshot. Use it to read several keys consistently,
// and then write on the condition that some of them are unchanged, see [IfVersion].
func (s *Snapshot) GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error) {
	if err := s.ok(); err != nil {
		return nil, 0, err
	}
	defer runtime.KeepAlive(s)
	value, version, err = s.view.Get(ctx, s.db.space.Name(key), nil)
	return value, version, s.db.wrap(ctx, "get from snapshot", err)
}

// ScanVersioned returns the keys in slice, or all keys if it is nil, in ascending order. Each
// [Change] has the key, its value and its version; the caller owns the slices. An error ends the
// sequence.
func (s *Snapshot) ScanVersioned(ctx context.Context, slice *util.Range) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		if err := s.ok(); err != nil {
			yield(Change{}, err)
			return
		}
		defer runtime.KeepAlive(s)
		it := s.view.Iterator(func() context.Context { return ctx }, s.db.space.Range(slice), nil)
		defer it.Release()
		for it.Next() {
			key, value := bytes.Clone(s.db.space.Key(it.Key())), append([]byte{}, it.Value()...)
			if !yield(Change{Key: key, Value: value, Version: it.Version()}, nil) {
				return
			}
		}
		if err := it.Error(); err != nil {
			yield(Change{}, err)
		}
	}
}

// Cursor returns the place of the snapshot in the cluster's history. A [DB.Watch] after it returns what has
// changed since. It has no hash, see [Cursor], if the node no longer has that part of the history, or if the caller
// may not read all keys.
func (s *Snapshot) Cursor(ctx context.Context) (Cursor, error) {
	if err := s.ok(); err != nil {
		return "", err
	}
	defer runtime.KeepAlive(s)
	version, err := s.view.Version()
	if err != nil {
		return "", s.db.wrap(ctx, "get cursor", err)
	}
	cluster, err := s.db.backend.ClusterID(ctx)
	if err != nil {
		return "", s.db.wrap(ctx, "get cursor", err)
	}
	at := feed.Place{Index: version}
	changes := s.db.backend.watch(protocol.WatchRequest{Ranges: []util.Range{*s.db.space.Range(nil)}})
	defer changes.Close()
	if begun, err := changes.Begin(ctx, at, false); err == nil {
		at = begun
	} else if ctx.Err() != nil {
		return "", s.db.wrap(ctx, "get cursor", contextError(ctx))
	}
	return cursorAt(hex.EncodeToString(cluster[:])+":", at), nil
}

// Release closes the snapshot, whose other methods return leveldb.ErrSnapshotReleased from then on.
// It may be called more than once.
func (s *Snapshot) Release() {
	if s.life.released.CompareAndSwap(false, true) {
		s.life.guard.stop()
		s.view.Release()
	}
	runtime.KeepAlive(s)
}

// Consistency is the guarantee of a read, see [DB.WithConsistency].
type Consistency uint8

const (
	// LinearizableReads see every write that was acknowledged, or seen by another linearizable
	// read, anywhere in the cluster before the read began. This is the default. The node asks the
	// leader for a read index (Ongaro's thesis, section 6.4), and then reads its own data. The
	// leader proves its leadership by a round of messages to a majority, which all waiting reads
	// share.
	LinearizableReads Consistency = iota

	// LeaseReads rely on the leader's lease instead of a round of messages: after heartbeats that a
	// majority has answered, the leader assumes for [Timing.LeaderLease] that no other leader was
	// elected. (The lease is shorter if a follower has a shorter HeartbeatTimeout.) The guarantee
	// is the same as long as clocks run at the same rate. A read can be stale if, within one
	// HeartbeatTimeout, the leader's clock falls behind by more than HeartbeatTimeout-LeaderLease.
	// That happens when a virtual machine is paused together with its monotonic clock, or when the
	// leader is suspended for that long after it has read its clock and before it answers.
	LeaseReads

	// StaleReads see the state of the node that serves the handle, without any message, and also
	// without a leader. The state is a prefix of the committed log: batches are whole, nothing is
	// undone, and it never goes back while the node runs. After a crash or a repair, the node can
	// serve an older state until it has caught up. A follower usually has a write 10 ms after the
	// leader, and with many members 3 ms for each of them. But its state can be arbitrarily old if
	// the node is partitioned.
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

// ReadConsensus returns when this node has applied everything that was acknowledged anywhere in the
// cluster before the call. Later [StaleReads] on this node see all of it.
func (n *Node) ReadConsensus(ctx context.Context) error {
	err := n.database.Await(ctx, protocol.LinearizableReads)
	return n.wrapNil(ctx, "read consensus", err)
}
