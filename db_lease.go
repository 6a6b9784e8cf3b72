package skiff

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/lockhook"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// leaseCloseGrace is how long [Lease.Close] keeps trying after its context is done.
const leaseCloseGrace = 2 * time.Second

// minTTL is the minimum TTL of a lease. An election can take this long, and leases cannot be
// renewed during an election.
const minTTL = time.Second

// Lease ties the lifetime of keys to a process, like an etcd lease with keep-alive. The process
// renews the lease in the background. If the process exits or cannot reach the cluster, the lease
// expires after its TTL, and the cluster deletes the keys that were written through [Lease.DB].
// These deletions behave like [DB.Delete]. A key that was later overwritten without the lease is
// not deleted.
//
// A lease never expires early, even if wall clocks are changed. It can expire late: a new leader
// does not know the exact remaining time, and adds up to a minute or a tenth of the TTL, whichever
// is more.
//
// A Lease is safe for concurrent use. The caller must close it.
type Lease struct {
	db          *DB
	id          uint64
	ttl         time.Duration
	ctx         context.Context
	cancel      context.CancelCauseFunc // cancels ctx
	expiry      *time.Timer             // cancels ctx shortly before the lease can expire
	stopRenewal context.CancelFunc      // stops the keep-alive goroutine
	renewal     sync.WaitGroup
}

// NewLease grants a lease and keeps it alive until [Lease.Close]. ttl is how long the lease
// survives without a renewal, at least one second. A short TTL detects a dead holder quickly, but
// the lease is also lost if there is no leader for that long. ctx applies to this call only.
//
// A cluster holds at most 262,144 leases, plus 65,536 with a TTL of up to a minute. Beyond that,
// the error is [ErrTooManyLeases]. Leases require feature level 4; see [LevelError].
func (db *DB) NewLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	sent := time.Now()
	granted, err := db.grantLease(ctx, lease.Request{TTL: ttl})
	if err != nil {
		return nil, err
	}
	return db.startKeepAlive(granted.Lease.ID, ttl, sent), nil
}

// AppendLeased combines [DB.NewLease] and [DB.Append]: it appends a key that is attached to a new
// lease. This takes one write, or two if access control is enabled and the caller is not an admin.
func (db *DB) AppendLeased(ctx context.Context, ttl time.Duration, prefix, value []byte) (l *Lease, key []byte, err error) {
	l, key, _, err = db.appendLeased(ctx, ttl, prefix, value, false /* wantsPosition */)
	return l, key, err
}

func init() { lockhook.Register((*DB).appendLeased) }

// appendLeased is [DB.AppendLeased]. With wantsPosition, the leader also looks up where the new key
// is among the keys with its prefix, so that package lock need not read its queue.
func (db *DB) appendLeased(
	ctx context.Context, ttl time.Duration, prefix, value []byte, wantsPosition bool,
) (l *Lease, key []byte, position lease.Position, err error) {
	ops := []command.Op{{Kind: command.OpAppend, Key: db.space.Name(prefix), Value: value}}
	sent := time.Now()
	id := lease.NewID(ops[0].Key, value) // chosen here, so that the lease can be revoked without a reply
	req := lease.Request{TTL: ttl, ID: id, CheckFirst: wantsPosition}
	// The grant can append the key in the same write, but cannot carry conditions or a commit
	// level.
	if db.whileConditions == nil && db.commitGoal == nil {
		if err := db.limits.Check(command.Write{Ops: ops}); err != nil {
			return nil, nil, position, db.tooLargeError("append", err)
		}
		req.Name = ops[0].Key
		req.Value = value
	}
	granted, err := db.grantLease(ctx, req)
	if err != nil {
		mayHaveAppended := len(req.Name) > 0 && !errors.Is(err, ErrRejected)
		if mayHaveAppended {
			_ = db.startKeepAlive(id, ttl, sent).Close(ctx) // revokes the lease, which deletes the key
		}
		return nil, nil, position, err
	}
	l = db.startKeepAlive(granted.Lease.ID, ttl, sent)
	if len(granted.Lease.Key) > 0 { // the grant has appended the key
		db.handle.directWrites.Record(false /* isCommit */, ops)
		return l, slices.Clone(db.space.Key(granted.Lease.Key)), db.positionIn(granted), nil
	}
	// The grant has only created the lease, so append in a second write.
	if key, err = l.DB().Append(ctx, prefix, value); err != nil {
		_ = l.Close(ctx)
		if errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNotEverywhere) { // the key goes with the lease
			err = &Error{Op: "append", Node: db.backend.Node(), Err: errs.Foreign(err)}
		}
		return nil, nil, position, err
	}
	return l, key, position, nil
}

// positionIn returns the position that a grant reports, with keys of db's key space.
func (db *DB) positionIn(grant lease.Reply) lease.Position {
	position := lease.Position{First: grant.First}
	if db.space.Has(grant.Head) && db.space.Has(grant.Ahead) {
		position.Head, position.Ahead = db.space.Key(grant.Head), db.space.Key(grant.Ahead)
	}
	return position
}

// startKeepAlive returns a Lease for a granted ID, and starts renewing it. sent is when the grant
// request was sent. The lease's context is canceled shortly before the TTL has passed since then,
// unless a renewal succeeds.
func (db *DB) startKeepAlive(id uint64, ttl time.Duration, sent time.Time) *Lease {
	l := &Lease{db: db.WithoutTTL(), id: id, ttl: ttl}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	timeLeft := time.Until(l.validUntil(sent))
	l.expiry = time.AfterFunc(timeLeft, func() { l.cancel(ErrLeaseEnded) })
	if timeLeft <= 0 { // the reply was late, and the caller must not see a live context even briefly
		l.cancel(ErrLeaseEnded)
	}
	renewing, stop := context.WithCancel(l.ctx)
	l.stopRenewal = stop
	l.renewal.Go(func() {
		defer context.AfterFunc(db.handle.ctx, stop)() // closing the DB stops the renewal
		l.keepAlive(renewing, sent)
	})
	return l
}

func checkTTL(ttl time.Duration) error {
	if ttl < minTTL || ttl > lease.MaxTTL {
		return &OptionError{"ttl", "must be between one second and 100 years"}
	}
	return nil
}

// grantLease validates the TTL, and asks the leader for a new lease. The request may also append a
// key; see [DB.AppendLeased].
func (db *DB) grantLease(ctx context.Context, req lease.Request) (lease.Reply, error) {
	if err := checkTTL(req.TTL); err != nil {
		return lease.Reply{}, err
	}
	if err := db.checkWritable(); err != nil {
		return lease.Reply{}, err
	}
	if err := db.requireLevel(ctx, command.LevelLeases); err != nil {
		return lease.Reply{}, db.wrap(ctx, "begin lease", err)
	}
	req.Op = lease.Grant
	reply, err := requestLease.send(ctx, db.backend, req)
	return reply, db.wrap(ctx, "begin lease", err)
}

// validUntil returns how long the holder may rely on the lease after a successful grant or renewal
// whose request was sent at the given time. The leader counts the full TTL, from a later moment.
// The margin of a tenth gives the holder time to stop its work.
func (l *Lease) validUntil(sent time.Time) time.Time { return sent.Add(l.ttl - l.ttl/10) }

// keepAlive renews the lease periodically, and postpones l.expiry after each renewal. It retries a
// failed renewal after a tenth of the interval. It returns when ctx is done, the lease no longer
// exists, the handle is closed or the node has stopped.
func (l *Lease) keepAlive(ctx context.Context, grantSent time.Time) {
	interval := lease.RenewEvery(l.ttl)
	wait := time.Until(grantSent.Add(interval)) // a slow grant has used up a part of the TTL
	for {
		if !syncutil.Sleep(ctx, wait) {
			return
		}
		sent := time.Now()
		_, err := requestLease.send(ctx, l.db.backend, lease.Request{Op: lease.Renew, ID: l.id})
		switch {
		case err == nil:
			l.expiry.Reset(time.Until(l.validUntil(sent)))
			wait = time.Until(sent.Add(interval))
		case errors.Is(err, ErrLeaseEnded):
			l.cancel(ErrLeaseEnded)
			return
		case errors.Is(err, leveldb.ErrClosed), errors.Is(err, ErrNotRunning):
			return // l.expiry will cancel l.ctx
		default:
			wait = interval / 10
		}
	}
}

// DB returns a handle whose writes are attached to the lease. When the lease expires or is revoked,
// the cluster deletes the written keys, except for keys that were since overwritten without the
// lease. Later writes fail with [ErrLeaseEnded]. Each key counts twice towards
// [Limits.MaxBatchSize].
func (l *Lease) DB() *DB { return l.db.Leases().DB(l.id) }

// Context returns a context that is canceled before the lease expires, or when the lease is closed.
// Its cause is [ErrLeaseEnded].
//
// The cancellation comes too late in two cases: if another process revokes the lease with
// [Leases.Revoke], and if this process is paused, for example because its machine is suspended. A
// write that must not happen after the lease is lost therefore needs a fencing condition; see
// [github.com/skiffdb/skiff/lock.Lock.Condition].
func (l *Lease) Context() context.Context { return l.ctx }

// ID returns the lease's ID, which is below 2^53. Any process can use the lease by its ID; see
// [DB.Leases]. Treat the ID as a secret: a client needs no other permission to renew or revoke the
// lease.
func (l *Lease) ID() uint64 { return l.id }

// Close revokes the lease, and waits until its keys have been deleted. After an error, the lease
// expires after its TTL. Close may be called more than once. If the lease has already expired, or
// an earlier revocation has begun, Close returns nil while the leader may still be deleting keys.
//
// If ctx is done, as is common during shutdown, Close still tries for up to two seconds. It never
// takes longer than the TTL.
func (l *Lease) Close(ctx context.Context) error {
	l.stopRenewal()
	l.renewal.Wait()
	l.expiry.Stop()
	l.cancel(ErrLeaseEnded)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.ttl)
	defer cancel()
	// The revocation outlives ctx by leaseCloseGrace.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(leaseCloseGrace, cancel) })()
	err := l.db.Leases().Revoke(closing, l.id)
	if errors.Is(err, ErrLeaseEnded) {
		return nil
	}
	return err
}

// leaseProvider supplies the lease to which a handle's writes are attached: one fixed lease
// ([Lease.DB]), or a lease from a pool that matches a TTL ([DB.WithTTL]).
type leaseProvider interface {
	// replace discards a lease that no longer exists, so that the next write gets another one. It
	// returns [ErrLeaseEnded] if the provider cannot switch leases.
	replace(expired uint64) error
}

// fixedLease is a leaseProvider that always returns the same lease ID.
type fixedLease uint64

func (fixedLease) replace(uint64) error { return ErrLeaseEnded }

// leasedOps is the subset of a write's operations whose keys get their lease from one provider.
type leasedOps struct {
	provider leaseProvider
	ops      []command.Op
}

// attachment is the subset of a write's operations whose keys are attached to one lease ID.
type attachment struct {
	lease uint64
	ops   []command.Op
}

// currentLeases returns the lease IDs for a write that starts now, with their operations, in the
// order of leased. All providers belong to one node or client, and so share a pool. TTLs below
// shortestTTL are raised to it.
func currentLeases(ctx context.Context, leased []leasedOps, shortestTTL time.Duration) ([]attachment, error) {
	attachments := make([]attachment, len(leased))
	var requests []leaseRequest
	var db *DB
	for i, l := range leased {
		attachments[i].ops = l.ops
		switch provider := l.provider.(type) {
		case fixedLease:
			attachments[i].lease = uint64(provider)
		case ttlLease:
			db = provider.db
			requests = append(requests, leaseRequest{ttl: max(provider.ttl, shortestTTL), id: &attachments[i].lease})
		}
	}
	if db == nil {
		return attachments, nil
	}
	err := db.handle.ttlLeases.assign(ctx, db, requests)
	// The write was not sent, so it may be retried, unless the error is permanent.
	if err != nil && !errors.Is(err, ErrRejected) && !protocol.IsLevelDB(err) {
		err = withCause(ErrNotApplied, err)
	}
	return attachments, err
}

// withAttachments returns a copy of w that also attaches keys to leases, on the condition that all
// these leases still exist. For each key it writes an attachment record, by which the cluster finds
// the keys to delete when the lease expires. Several attachments may use the same lease.
func withAttachments(w *session.Write, attachments []attachment) *session.Write {
	leased := command.Write{Conditions: slices.Clip(w.Conditions), Ops: slices.Clip(w.Ops)}
	hasCondition := map[uint64]bool{} // by lease ID
	markedUsed := map[uint64]bool{}
	for _, a := range attachments {
		if !hasCondition[a.lease] {
			hasCondition[a.lease] = true
			leased.Conditions = append(leased.Conditions, command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(a.lease)})
		}
		for _, op := range a.ops { // deleting a key also deletes its attachment
			leased.Ops = append(leased.Ops, command.Op{Kind: op.Kind, Key: keyspace.Attachment(a.lease, op.Key)})
		}
		// The version of the usage marker tells the cluster whether the lease has new attachments.
		if len(a.ops) > 0 && !markedUsed[a.lease] {
			markedUsed[a.lease] = true
			leased.Ops = append(leased.Ops, command.Op{Key: keyspace.LeaseUsed(a.lease)})
		}
	}
	write := session.NewWrite(leased)
	write.Versioned = true // an attachment is valid only for the key version that this write creates
	write.Keep = w.Keep
	write.Token = w.Token
	write.Background = w.Background
	return write
}

// endedLease returns the index of the attachment whose lease no longer exists, if that is why a
// write has failed with err. Otherwise it returns -1.
func endedLease(err error, attachments []attachment) int {
	conflict := conflictIn(err)
	if conflict == nil {
		return -1
	}
	return slices.IndexFunc(attachments, func(a attachment) bool {
		return conflict.Key == string(keyspace.Lease(a.lease))
	})
}

// Leases manages leases by ID, from any process. It is safe for concurrent use.
type Leases struct{ db *DB }

// Leases returns the API for managing the cluster's leases by ID.
func (db *DB) Leases() Leases { return Leases{db} }

// LeaseStatus is the leader's view of a lease.
type LeaseStatus struct {
	ID   uint64        `json:"id"`
	TTL  time.Duration `json:"ttl"`           // nanoseconds in JSON, like Left
	Left time.Duration `json:"left"`          // time until it expires, unless it is renewed
	Key  string        `json:"key,omitempty"` // describes its first key; set only by [Leases.All]

	// MoreKeys means that Key is not the only key that was written under the lease. It is set only
	// by [Leases.All], and not by nodes of version 0.7.0 or earlier.
	MoreKeys bool `json:"more_keys,omitempty"`
}

// DB returns a handle whose writes are attached to the lease with the given ID; see [Lease.DB].
func (l Leases) DB(id uint64) *DB {
	derived := *l.db
	derived.lease = fixedLease(id)
	return &derived
}

// Grant creates a lease. Unlike [DB.NewLease], it does not renew the lease in the background.
func (l Leases) Grant(ctx context.Context, ttl time.Duration) (LeaseStatus, error) {
	granted, err := l.db.grantLease(ctx, lease.Request{TTL: ttl})
	return leaseStatusOf(granted.Lease), err
}

// Renew restarts the TTL of a lease. The error is [ErrLeaseEnded] if the lease has expired or was
// revoked.
func (l Leases) Renew(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.send(ctx, "renew lease", lease.Request{Op: lease.Renew, ID: id})
}

// Status returns the TTL and the remaining time of a lease. The error is [ErrLeaseEnded] if the
// lease has expired or was revoked.
func (l Leases) Status(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.send(ctx, "get lease", lease.Request{Op: lease.TimeToLive, ID: id})
}

// Revoke deletes a lease and its keys, like [Lease.Close]. The holder notices at its next
// renewal, within a third of the TTL. The error is [ErrLeaseEnded] if the lease has already expired
// or was revoked.
//
// Keys written with [DB.WithTTL] share leases, so Revoke can delete other writers' keys. To remove
// one key, use [DB.Delete]. Neither [DB.While] nor [DB.SetReadOnly] prevents a revocation.
func (l Leases) Revoke(ctx context.Context, id uint64) error {
	_, err := l.send(ctx, "end lease", lease.Request{Op: lease.Revoke, ID: id})
	return err
}

// send sends a request about one existing lease to the leader. op names the operation in errors.
func (l Leases) send(ctx context.Context, op string, req lease.Request) (LeaseStatus, error) {
	if err := l.db.checkOpen(); err != nil {
		return LeaseStatus{}, err
	}
	if err := l.db.requireLevel(ctx, command.LevelLeases); err != nil {
		return LeaseStatus{}, l.db.wrap(ctx, op, err)
	}
	reply, err := requestLease.send(ctx, l.db.backend, req)
	return leaseStatusOf(reply.Lease), l.db.wrap(ctx, op, err)
}

func leaseStatusOf(l lease.Lease) LeaseStatus {
	s := LeaseStatus{ID: l.ID, TTL: l.TTL, Left: l.Left, MoreKeys: l.MoreKeys}
	if l.Key != nil {
		s.Key = keyspace.Describe(l.Key)
	}
	return s
}

// All iterates over all leases in ID order, and stops after an error. A client needs the admin
// permission, because a lease's ID is enough to use the lease.
func (l Leases) All(ctx context.Context) iter.Seq2[LeaseStatus, error] {
	return func(yield func(LeaseStatus, error) bool) {
		var lastID uint64
		for {
			err := l.db.checkOpen()
			if err == nil {
				err = l.db.requireLevel(ctx, command.LevelLeases)
			}
			var page lease.Reply
			if err == nil {
				// The reply is the next page: the leases after lastID.
				page, err = requestLease.send(ctx, l.db.backend, lease.Request{Op: lease.List, ID: lastID})
			}
			if err != nil {
				yield(LeaseStatus{}, l.db.wrap(ctx, "list leases", err))
				return
			}
			if len(page.Leases) == 0 {
				return
			}
			for _, entry := range page.Leases {
				if ctx.Err() != nil {
					yield(LeaseStatus{}, l.db.wrap(ctx, "list leases", contextError(ctx)))
					return
				}
				lastID = entry.ID
				if !yield(leaseStatusOf(entry), nil) {
					return
				}
			}
		}
	}
}

// WithTTL returns a handle whose writes expire: the cluster deletes each written key ttl after the
// write. ttl must be at least one second. A key can outlive its TTL by a tenth, and by more after
// an election, or if the write itself takes longer than ttl; see [Lease].
//
// Each write through the handle restarts the TTL of its keys. Any write without a TTL, also in
// [DB.Update], removes the key's TTL.
//
// Writes through one node or client share a lease if they expire at about the same time. Each key
// counts twice towards [Limits.MaxBatchSize].
func (db *DB) WithTTL(ttl time.Duration) *DB {
	derived := *db
	derived.lease = ttlLease{db, ttl}
	return &derived
}

// WithoutTTL returns a handle whose writes do not expire. It drops the TTL of [DB.WithTTL] or the
// lease of [Lease.DB], and keeps all other options. Its writes also succeed after that lease has
// ended. Use it in code that stores permanent data through a caller's handle.
func (db *DB) WithoutTTL() *DB {
	derived := *db
	derived.lease = nil
	return &derived
}

// ttlLease is the leaseProvider of [DB.WithTTL]. For each write, it takes a lease that expires
// about ttl from now out of the ttlLeasePool.
type ttlLease struct {
	db  *DB
	ttl time.Duration
}

func (l ttlLease) replace(expired uint64) error {
	l.db.handle.ttlLeases.forget(expired)
	return nil
}

// ttlLeasePool caches the leases of one node or client, so that writes with similar expiry times
// share a lease.
type ttlLeasePool struct {
	mu     sync.Mutex
	leases []*pooledLease
}

// pooledLease is a lease in the pool, with its earliest possible expiry time.
type pooledLease struct {
	ttl     time.Duration
	expiry  time.Time
	done    chan struct{} // closed when the grant has set the fields below
	granted time.Time
	id      uint64
	err     error
}

// maxPooledLeases bounds the size of the pool. A few hundred leases cover all TTLs up to a century.
const maxPooledLeases = 1 << 10

// fits reports whether the lease expires between ttl and 1.1*ttl after now.
func (l *pooledLease) fits(now time.Time, ttl time.Duration) bool {
	earliest := now.Add(ttl)
	// Round(0) selects the wall clock. The monotonic clock stops while the machine is suspended.
	tooEarly := l.expiry.Before(earliest) || l.expiry.Round(0).Before(earliest.Round(0))
	latest := cmp.Or(l.granted, now).Add(l.ttl) // a slow grant postpones the expiry
	return !tooEarly && !latest.After(earliest.Add(ttl/10))
}

// leaseRequest asks for a lease that fits ttl. The pool stores its ID in id.
type leaseRequest struct {
	ttl time.Duration
	id  *uint64
}

// assign gives each request a lease that fits. If the pool has none, it grants a new lease for
// 1.05*ttl.
//
// For example, a write with a TTL of 100 s grants a lease for 105 s, which writes with the same TTL
// reuse for the next 5 s. Writes that all expire at midnight also need only a few leases, although
// each write has a shorter TTL than the previous write.
func (p *ttlLeasePool) assign(ctx context.Context, db *DB, requests []leaseRequest) error {
	for _, r := range requests {
		if err := checkTTL(r.ttl); err != nil {
			return err
		}
	}
	for len(requests) > 0 {
		chosen, missing := p.choose(requests)
		if len(missing) > 0 {
			if err := p.grantAll(ctx, *db, missing); err != nil {
				return err
			}
		}
		var failed []leaseRequest // their grant was another writer's, which may just have given up
		for i, l := range chosen {
			select {
			case <-l.done:
			case <-ctx.Done():
				return contextError(ctx)
			}
			*requests[i].id = l.id
			if l.err != nil {
				failed = append(failed, requests[i])
			}
		}
		requests = failed
	}
	return nil
}

// choose returns a lease for each request. The caller must grant those in missing.
func (p *ttlLeasePool) choose(requests []leaseRequest) (chosen, missing []*pooledLease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.leases = slices.DeleteFunc(p.leases, func(l *pooledLease) bool { return l.err != nil || l.expiry.Before(now) })
	if len(p.leases) >= maxPooledLeases {
		p.leases = nil
	}
	for _, r := range requests {
		i := slices.IndexFunc(p.leases, func(l *pooledLease) bool { return l.fits(now, r.ttl) })
		if i < 0 {
			ttl := min(r.ttl+r.ttl/20, lease.MaxTTL)
			l := &pooledLease{ttl: ttl, expiry: now.Add(ttl), done: make(chan struct{})}
			i, p.leases, missing = len(p.leases), append(p.leases, l), append(missing, l)
		}
		chosen = append(chosen, p.leases[i])
	}
	return chosen, missing
}

// grantAll asks the leader for leases. The grants run concurrently: in sequence, the short leases of
// a write could expire before its long ones exist.
//
// It holds no lock meanwhile. A lease for a second fits for only 50 ms, so writers that waited in
// turn for slower grants would each need their own.
func (p *ttlLeasePool) grantAll(ctx context.Context, db DB, leases []*pooledLease) error {
	// The pool is shared by all roles, and any writer may grant leases. So grant without db's role.
	db.backend, db.hasRole, db.ctx, db.lease = db.owner, false, nil, nil
	var grants errgroup.Group
	for _, l := range leases {
		grants.Go(func() error {
			reply, err := db.grantLease(ctx, lease.Request{TTL: l.ttl})
			p.mu.Lock()
			defer p.mu.Unlock()
			l.granted, l.id, l.err = time.Now(), reply.Lease.ID, err
			close(l.done)
			return err
		})
	}
	return grants.Wait()
}

// forget removes a lease that was revoked or has expired, so that writes use a different lease.
func (p *ttlLeasePool) forget(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leases = slices.DeleteFunc(p.leases, func(l *pooledLease) bool { return l.id == id })
}
