package lease

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Config holds the dependencies of a Keeper, which its node provides.
type Config struct {
	Address string // the node's address
	// Read calls fn with the node's state, see [statemachine.Machine.Read].
	Read func(fn func(*storage.Store) error) error
	// Write applies a write, and returns when the node's state includes it. No later write of the
	// same keys has the returned version.
	Write func(ctx context.Context, w command.Write, priority Priority) (version uint64, err error)
	// WriteFor is like Write, with the permissions of caller c.
	WriteFor func(ctx context.Context, c access.Caller, w command.Write) (version uint64, err error)
	// ConfirmLeadership returns nil if the node was the leader at some point during the
	// call, and its state includes all writes that were acknowledged before the call.
	ConfirmLeadership func(context.Context) error
	// Now returns the cluster's time in microseconds since 1970, or 0 while it is not known.
	Now func() int64
	// Latest is an upper bound for Now; see clock.Cluster.Latest.
	Latest func() int64
	// HeardLeader returns when the latest request of another leader arrived, or zero if none has.
	HeardLeader func() time.Time
	Logger      *slog.Logger
}

// Priority says how the leader throttles a write.
type Priority int

const (
	Normal     Priority = iota // throttled if it is large; otherwise it skips the queues of an overload
	Background                 // delayed in favor of other writes
	Overdue                    // never throttled; the keeper bounds these writes itself
	Queued                     // like any write; for grants, which a client can request without bound
)

// Keeper grants, renews and expires leases while its node is the leader, like etcd's lessor. It is
// safe for concurrent use.
type Keeper struct {
	config Config

	requested chan struct{} // signals that requests may be waiting
	waiting   atomic.Int64  // number of requests in awaitTerm

	managedUntil time.Time // when this node's latest term ended, or zero; only Serve uses it

	mu          sync.Mutex
	term        *term         // nil unless this node has taken over the leases
	takeoverErr error         // set if the latest takeover failed for lack of disk space
	changed     chan struct{} // closed and replaced by setTerm
}

// New returns a keeper.
func New(c Config) *Keeper {
	return &Keeper{config: c, requested: make(chan struct{}, 1), changed: make(chan struct{})}
}

// Serve takes over the leases, expires them, and lets Do serve requests, until ctx is done. The
// caller must cancel ctx when the node loses leadership. Calls must not overlap.
func (k *Keeper) Serve(ctx context.Context) {
	for ctx.Err() == nil {
		t, err := k.takeOver(ctx)
		if err == nil && t == nil { // there are neither leases nor requests
			k.awaitRequest(ctx)
			continue
		}
		if err == nil {
			k.setTerm(t, nil)
			t.checkClock() // CheckClock had no term during the takeover
			t.running.Go(t.labelKeys)
			t.run()
			k.setTerm(nil, nil) // the term is over
			t.running.Wait()
			k.managedUntil = time.Now()
			continue
		}

		if errors.Is(err, errs.ErrNoSpace) { // this can persist, so fail the waiting requests
			k.setTerm(nil, err)
		}
		k.config.Logger.Debug("the leader cannot take over the leases yet", "err", err)
		syncutil.Sleep(ctx, 100*time.Millisecond)
	}
}

// leaseCheckInterval is how often a leader without leases checks whether there are any. The write that
// grants a lease can be applied after the granting node has lost leadership.
const leaseCheckInterval = time.Minute

// awaitRequest waits until a request arrives, or it is time to check for leases again.
func (k *Keeper) awaitRequest(ctx context.Context) {
	select {
	case <-k.requested:
	case <-time.After(leaseCheckInterval):
	case <-ctx.Done():
	}
}

// setTerm publishes the result of taking over the leases: the leader's in-memory lease state t, or
// the error. Two nils mean that this node no longer manages the leases. setTerm wakes the requests
// in awaitTerm.
func (k *Keeper) setTerm(t *term, takeoverErr error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.term, k.takeoverErr = t, takeoverErr
	close(k.changed)
	k.changed = make(chan struct{})
}

// Do serves a lease request on the leader. It first waits until this node has taken over the
// leases. The request is canceled when the node stops managing them.
func (k *Keeper) Do(ctx context.Context, req Request) (r Reply, err error) {
	if req.Op == Now {
		if r.Time = k.awaitClock(ctx); r.Time == 0 {
			return r, errNoClock
		}
		return r, nil
	}
	if req.Kind == KindShared {
		k.awaitClock(ctx) // before the grant, so that the wait does not use up the TTL
	}

	t, err := k.awaitTerm(ctx)
	if err != nil {
		return r, err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })()

	switch req.Op {
	case Grant:
		if len(req.Name) > 0 { // the prefix of a key to append with the lease
			r.Lease, err = t.grantWithKey(ctx, req)
			if err == nil && req.CheckFirst {
				p := t.positionAtGrant(r.Lease.Key)
				r.First, r.Head, r.Ahead = p.First, p.Head, p.Ahead
			}
		} else {
			r.Lease, err = t.grant(ctx, req.TTL, req.Kind)
		}
		if req.Kind == KindShared {
			r.Time = k.config.Now()
		}
	case Renew:
		r.Lease, err = t.renew(ctx, req.ID)
	case TimeToLive:
		r.Lease, err = t.timeToLive(ctx, req.ID)
	case Revoke:
		err = t.revokeNow(ctx, req.ID)
	case Release:
		err = t.release(ctx, req.ID)
	case List:
		r.Leases, err = t.list(ctx, req.ID)
	default:
		err = errs.WithCause(errs.ErrRejected, errors.New("unknown lease operation"))
	}
	return r, err
}

var errNoClock = errs.WithCause(errs.ErrUnreachable, errors.New("the leader has not read a majority of the clocks"))

// awaitClock returns the cluster's time. A node that has just started needs a round trip to learn
// it. If that takes longer than a second, awaitClock returns 0.
func (k *Keeper) awaitClock(ctx context.Context) int64 {
	const attempts, interval = 100, 10 * time.Millisecond
	for range attempts {
		if now := k.config.Now(); now != 0 || !syncutil.Sleep(ctx, interval) {
			return now
		}
	}
	return 0
}

// Overdue returns how long ago the oldest lease expired whose keys are not yet deleted. It is 0 if
// there is none, or if this node does not manage the leases.
func (k *Keeper) Overdue() time.Duration {
	if t := k.currentTerm(); t != nil {
		return t.overdue()
	}
	return 0
}

// currentTerm returns the in-memory lease state, or nil if this node does not manage the leases.
func (k *Keeper) currentTerm() *term {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.term
}

// awaitTerm waits until this node has taken over the leases, and returns its in-memory lease state
// (a [term], which is not a Raft term). It fails if the takeover is refused for lack of disk space.
func (k *Keeper) awaitTerm(ctx context.Context) (*term, error) {
	k.waiting.Add(1)
	defer k.waiting.Add(-1)
	syncutil.Signal(k.requested) // a leader without leases takes over only on demand
	// An error from before this request may be outdated, so wait for the next takeover attempt.
	for waited := false; ; waited = true {
		k.mu.Lock()
		t := k.term
		takeoverErr := k.takeoverErr
		changed := k.changed
		k.mu.Unlock()

		failedSinceRequest := waited && takeoverErr != nil
		if t != nil || failedSinceRequest {
			return t, takeoverErr
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errs.ContextError(ctx)
		}
	}
}

// needsTakeover reports whether this leader must start to manage leases: a lease exists, a
// request is waiting, or keys may lack their labels.
func (k *Keeper) needsTakeover(ctx context.Context) (needed bool, err error) {
	if k.waiting.Load() > 0 {
		return true, nil
	}
	if err := k.config.ConfirmLeadership(ctx); err != nil { // a stale state could miss leases
		return false, err
	}

	if unlabeled, err := hasUnlabeledKeys(k.config); err != nil || unlabeled {
		return unlabeled, err
	}

	stopAtFirst := func(uint64, record) (more bool) {
		needed = true
		return false
	}
	err = k.config.Read(func(s *storage.Store) error {
		return errors.Join(
			eachRecord(s, keyspace.AllLeases(0), stopAtFirst),
			eachRecord(s, util.BytesPrefix(revokingPrefix), stopAtFirst),
		)
	})
	return needed, err
}

// takeOver makes this node the keeper, the one leader that manages the leases. It overwrites the
// record at keeperKey, which fences off earlier leaders, and loads the leases into memory. It
// returns nil and no error if there are neither leases nor requests.
func (k *Keeper) takeOver(ctx context.Context) (*term, error) {
	if needed, err := k.needsTakeover(ctx); err != nil || !needed {
		return nil, err
	}

	maxDowntime := k.maxDowntime()
	if maxDowntime == unknownDowntime {
		k.awaitClock(ctx)
	}

	oldVersion, err := versionOf(k.config, keeperKey)
	if err != nil {
		return nil, err
	}

	// Without the condition, a delayed write of an earlier leader could overwrite this write.
	version, err := k.config.Write(ctx, command.Write{
		Conditions: []command.Condition{{Kind: command.CondVersion, Key: keeperKey, Version: oldVersion}},
		Ops:        []command.Op{{Key: keeperKey, Value: []byte(k.config.Address)}},
	}, Normal)
	if err == nil {
		err = k.config.ConfirmLeadership(ctx)
	}
	if err != nil {
		return nil, err
	}

	t := newTerm(ctx, k.config, version)
	if err := t.load(maxDowntime); err != nil {
		t.cancel(err)
		return nil, err
	}
	return t, nil
}

// keeperKey is the internal key of the keeper record.
var keeperKey = keyspace.LeaseKeeper
