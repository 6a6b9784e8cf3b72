package skiff

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// backend executes the operations of a DB. [local] uses a node in this process, and [remote] a
// client connection. goleveldb's errors are returned unwrapped. Keys include their key space prefix
// (keyspace.Space.Name adds it). Consistency arguments are byte(Consistency).
type backend interface {
	// Node returns the address of the node that currently serves the requests.
	Node() string
	Get(
		ctx context.Context, consistency byte, key []byte, ro *opt.ReadOptions,
	) (value []byte, version uint64, err error)
	GetExpiring(
		ctx context.Context, consistency byte, key []byte,
	) (value []byte, version uint64, expiry int64, err error)
	Has(ctx context.Context, consistency byte, key []byte, ro *opt.ReadOptions) (bool, error)
	// View opens a read view: a snapshot of the node's state. The caller must release it.
	View(ctx context.Context, consistency byte) (database.View, error)
	// AwaitView is like View, but blocks while a client has too many open views. Transactions use
	// it.
	AwaitView(ctx context.Context, consistency byte) (database.View, error)
	ClusterID(ctx context.Context) (wire.ClusterID, error)
	// TimeOf returns when a version was written, in Unix microseconds.
	TimeOf(ctx context.Context, consistency byte, version uint64) (int64, error)
	Write(ctx context.Context, w *session.Write) (session.Receipt, error)
	// Resolve returns the result of a write whose outcome was unknown; see [DB.Resolve].
	Resolve(ctx context.Context, token session.Token) (session.Receipt, error)
	// Reached asks whether a write has reached its commit level; see [DB.WithCommit].
	Reached(ctx context.Context, r commitlevel.Request) (commitlevel.Reply, error)
	// LockKey waits until the caller is first in the leader's queue for a key, in which conflicting
	// transactions take turns to retry. UnlockKey leaves the queue.
	LockKey(ctx context.Context, key []byte) (id uint64, err error)
	UnlockKey(ctx context.Context, id uint64)
	Property(ctx context.Context, name string) (string, error)
	// CheckToken returns ErrDenied unless the access token belongs to a role. Otherwise it returns
	// the fingerprints of the secrets that the node trusts.
	CheckToken(ctx context.Context, hash access.Token) (secrets []string, err error)

	// watch returns a stream of changes that has not begun yet.
	watch(r protocol.WatchRequest) watch
	// checksum hashes the node's state at a log index, or its current state if index is 0.
	checksum(ctx context.Context, index uint64) (Checksum, error)
	// admin executes a membership or leadership request.
	admin(ctx context.Context, c membership.Change) error
	// call executes a request on the node. The remote backend sends it in msgpack, and decodes the
	// reply. The local backend skips the encoding, and calls runLocally instead; see [request].
	call(ctx context.Context, method byte, arg, reply any, runLocally func(*local) error) error
	// as returns a backend that is restricted to the permissions of a role; see [DB.As].
	as(role string) backend
	close() error
}

// watch is a backend's stream of changes to some key ranges. It is not safe for concurrent use.
type watch interface {
	// Begin starts the stream after the given position (a log index and a hash of the history), or
	// at the latest version if fromNow is set. It returns the starting position.
	Begin(ctx context.Context, after feed.Position, fromNow bool) (feed.Position, error)
	// Next blocks until the next commit with changes, or the next progress notification. stale
	// means that the cluster may have newer changes; see [Commit.Stale].
	Next(ctx context.Context) (c feed.Commit, stale bool, err error)
	Close()
}

// request is a typed RPC that works with both backends. Q is the type of its argument, and R of its
// reply. The local backend calls the handler directly. The remote backend sends the method number
// and the argument to its node.
type request[Q, R any] struct {
	method  byte
	handler func(*local, context.Context, Q) (R, error)
}

func newRequest[Q, R any](method byte, handler func(*local, context.Context, Q) (R, error)) request[Q, R] {
	return request[Q, R]{method, handler}
}

// The typed RPCs of a [DB]. Each pairs a method number with the handler for the local backend.
// NoRequest and NoReply adapt handlers that have no argument, or no result except an error.
var (
	requestLease        = newRequest(protocol.MethodLease, (*local).Lease)
	requestLevel        = newRequest(protocol.MethodLevel, protocol.NoRequest((*local).Level))
	requestLimits       = newRequest(protocol.MethodLimits, (*local).LimitsFor)
	requestKeepPrevious = newRequest(protocol.MethodKeepPrevious, protocol.NoReply((*local).KeepPrevious))

	requestDBStats = newRequest(protocol.MethodDBStats, protocol.NoRequest((*local).DBStats))
	requestSizeOf  = newRequest(protocol.MethodSizeOf, (*local).SizeOf)
	requestCompact = newRequest(protocol.MethodCompact, protocol.NoReply((*local).CompactRange))

	requestRights       = newRequest(protocol.MethodRights, protocol.NoRequest((*local).Rights))
	requestChangeRights = newRequest(protocol.MethodChangeRights, protocol.NoReply((*local).ChangeRights))

	requestStats = newRequest(protocol.MethodStats, protocol.NoRequest((*local).nodeStats))
	requestPeers = newRequest(protocol.MethodPeers, protocol.NoRequest((*local).memberPeers))
)

// send executes the request on the backend's node.
func (r request[Q, R]) send(ctx context.Context, b backend, arg Q) (reply R, err error) {
	runLocally := func(l *local) (err error) {
		reply, err = r.handler(l, ctx, arg)
		return err
	}
	err = b.call(ctx, r.method, arg, &reply, runLocally)
	return reply, err
}

// local implements backend for a node in this process. It extends the database handle with
// node-level operations: statistics, peers, checksums and administration.
type local struct {
	*database.Handle
	n *Node
}

func (l *local) watch(r protocol.WatchRequest) watch { return l.Watch(r) }

// AwaitView is the same as View, because only clients have a limit on open views.
func (l *local) AwaitView(ctx context.Context, consistency byte) (database.View, error) {
	return l.View(ctx, consistency)
}

// nodeStats returns [Node.Stats]. Like memberPeers, it is open to every role (access.Any).
func (l *local) nodeStats(ctx context.Context) (Stats, error) {
	if err := l.May(ctx, access.Any); err != nil {
		return Stats{}, err
	}
	return l.n.Stats(), nil
}

func (l *local) memberPeers(ctx context.Context) ([]MemberStatus, error) {
	if err := l.May(ctx, access.Any); err != nil {
		return nil, err
	}
	return l.n.memberPeers(ctx)
}

func (l *local) checksum(ctx context.Context, index uint64) (Checksum, error) {
	if err := l.MayAdminister(ctx); err != nil {
		return Checksum{}, err
	}
	return l.n.checksum(ctx, index)
}

func (l *local) admin(ctx context.Context, c membership.Change) error {
	if err := l.MayAdminister(ctx); err != nil {
		return err
	}
	return l.n.administer(ctx, c)
}

// call runs a request's handler in this process. It ignores the arguments that only the remote
// backend needs: the method number, the argument and the reply.
func (l *local) call(_ context.Context, _ byte, _, _ any, runLocally func(*local) error) error {
	return runLocally(l)
}

func (l *local) as(role string) backend { return &local{Handle: l.As(role), n: l.n} }

func (l *local) close() error { return nil } // the node keeps running

// remote implements backend for a client ([Dial]), which sends each operation to a node.
type remote struct {
	*client.Client
	first    *protocol.FirstRead // see DB.withFirstRead
	security *secure.Layer       // nil without TLS; set only in DB.owner
}

func (r *remote) View(ctx context.Context, consistency byte) (database.View, error) {
	return r.Client.View(ctx, consistency, r.first)
}

func (r *remote) AwaitView(ctx context.Context, consistency byte) (database.View, error) {
	return r.Client.AwaitView(ctx, consistency, r.first)
}

func (r *remote) watch(q protocol.WatchRequest) watch { return r.Watch(q) }

// checksum asks the node to hash its state at a log index. An empty payload, for index 0, selects
// the current state.
func (r *remote) checksum(ctx context.Context, index uint64) (sum Checksum, err error) {
	var payload []byte
	if index != 0 {
		payload = binary.BigEndian.AppendUint64(nil, index)
	}
	reply, err := r.Call(ctx, protocol.MethodChecksum, payload)
	if err != nil {
		return sum, err
	}
	err = msgpackutil.Unmarshal(reply, &sum)
	return sum, err
}

func (r *remote) admin(ctx context.Context, c membership.Change) error { return r.Change(ctx, c) }

func (r *remote) call(ctx context.Context, method byte, arg, reply any, _ func(*local) error) error {
	return r.Ask(ctx, method, arg, reply)
}

func (r *remote) as(role string) backend { return &remote{Client: r.As(role)} }

func (r *remote) close() error {
	r.Close()
	return nil
}

// wrappedView wraps a backend's read view, so that its iterators return errors of type [*Error].
type wrappedView struct{ database.View }

// openView opens a read view, a snapshot of the node's state, whose iterators return errors of type
// [*Error].
func openView(ctx context.Context, b backend, c Consistency) (database.View, error) {
	return wrapView(b.View(ctx, byte(c)))
}

// awaitView is like openView, but waits while a client has too many open views.
func awaitView(ctx context.Context, b backend, c Consistency) (database.View, error) {
	return wrapView(b.AwaitView(ctx, byte(c)))
}

func wrapView(v database.View, err error) (database.View, error) {
	if err != nil {
		return nil, err
	}
	return wrappedView{v}, nil
}

func (v wrappedView) Iterator(
	ctx func() context.Context, slice *util.Range, ro *opt.ReadOptions,
) txn.VersionedIterator {
	return viewIterator{VersionedIterator: v.View.Iterator(ctx, slice, ro), ctx: ctx, node: v.Node()}
}

// Keys is like Iterator, for callers that need no values.
func (v wrappedView) Keys(ctx func() context.Context, slice *util.Range, ro *opt.ReadOptions) txn.VersionedIterator {
	return viewIterator{VersionedIterator: v.View.Keys(ctx, slice, ro), ctx: ctx, node: v.Node()}
}

// viewIterator is an iterator of a wrappedView. It wraps its error in an [*Error].
type viewIterator struct {
	txn.VersionedIterator
	ctx  func() context.Context
	node string
}

func (it viewIterator) Error() error {
	if err := it.VersionedIterator.Error(); err != nil {
		return wrapError(it.ctx(), "iterate", it.node, err)
	}
	return nil
}

// keepViewOpen periodically reads a key from a view, so that the node does not close the view as
// idle. key includes its key space prefix. The reads continue until stop is called or ctx is done.
func keepViewOpen(ctx context.Context, v database.View, key []byte) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		for range syncutil.Every(ctx, client.RenewView) {
			_, _ = v.Has(ctx, key, nil) // the caller's next read reports any error
		}
	})
	return func() { cancel(); reading.Wait() }
}
