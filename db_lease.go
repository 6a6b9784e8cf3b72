package skiff

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// closingTime is how long Close continues after its context has ended.
const closingTime = 2 * time.Second

// minTTL is the shortest time of a lease. An election can take as long, and nothing is renewed meanwhile.
const minTTL = time.Second

// Lease lets keys live as long as a process does. The process keeps it alive in the background. When the process has ended, or
// cannot reach the cluster any more, the lease ends after its time, and the cluster deletes the keys that were written through
// [Lease.DB]. Each deletion is like that by [DB.Delete]. A key that was then written in another way stays.
//
// A lease never ends before its time, also if wall clocks are changed. It can end later: a new leader does not know exactly how much
// time is left, and adds up to a minute, or a tenth of the lease's time if that is more.
//
// A Lease is safe for concurrent use. The caller must close it.
type Lease struct {
	db      *DB
	id      uint64
	ttl     time.Duration
	ctx     context.Context
	end     context.CancelCauseFunc // ends ctx
	expiry  *time.Timer             // ends ctx when the lease may end
	stop    context.CancelFunc      // ends the renewals
	renewal sync.WaitGroup
}

// NewLease begins a lease and keeps it alive until [Lease.Close]. ttl is how long it lasts without the process, at least a second.
// A short one ends soon after its holder, and also if there is no leader for that long. ctx is for the call only.
//
// A cluster has at most 262,144 leases, and 65,536 more of at most a minute; then the error is [ErrTooManyLeases]. Leases need feature level 4, see [LevelError].
func (db *DB) NewLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	sent := time.Now()
	granted, err := db.grant(ctx, lease.Request{TTL: ttl})
	if err != nil {
		return nil, err
	}
	return db.keep(granted.ID, ttl, sent), nil
}

// AppendLeased is [DB.Append] under a lease of its own, as by [DB.NewLease]. That takes one write, or two if access control is on and the
// caller is no administrator.
func (db *DB) AppendLeased(ctx context.Context, ttl time.Duration, prefix, value []byte) (l *Lease, key []byte, err error) {
	ops := []command.Op{{Kind: command.OpAppend, Key: db.space.Name(prefix), Value: value}}
	sent, id := time.Now(), lease.NewID(ops[0].Key, value)
	q := lease.Request{TTL: ttl, ID: id}
	if db.while == nil && db.commit == nil {
		if err := db.limits.Check(command.Write{Ops: ops}); err != nil {
			return nil, nil, db.tooLarge("append", err)
		}
		q.Name, q.Value = ops[0].Key, value
	}
	granted, err := db.grant(ctx, q)
	if err != nil {
		if len(q.Name) > 0 && !errors.Is(err, ErrRejected) {
			_ = db.keep(id, ttl, sent).Close(ctx) // the leader may have begun it
		}
		return nil, nil, err
	}
	l = db.keep(granted.ID, ttl, sent)
	if len(granted.Key) > 0 {
		db.handle.own.Wrote(false, ops)
		return l, slices.Clone(db.space.Key(granted.Key)), nil
	}
	if key, err = l.DB().Append(ctx, prefix, value); err != nil {
		_ = l.Close(ctx)
		return nil, nil, err
	}
	return l, key, nil
}

// keep keeps a lease alive that was granted by the reply to a request sent then.
func (db *DB) keep(id uint64, ttl time.Duration, sent time.Time) *Lease {
	base := *db
	base.lease = nil
	l := &Lease{db: &base, id: id, ttl: ttl}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	l.expiry = time.AfterFunc(time.Until(l.validUntil(sent)), func() { l.end(ErrLeaseEnded) })
	renewing, stop := context.WithCancel(l.ctx)
	l.stop = stop
	l.renewal.Go(func() {
		defer context.AfterFunc(db.handle.open, stop)()
		l.keepAlive(renewing)
	})
	return l
}

func checkTTL(ttl time.Duration) error {
	if ttl < minTTL || ttl > lease.MaxTTL {
		return &OptionError{"ttl", "has to be from a second to a hundred years"}
	}
	return nil
}

func (db *DB) grant(ctx context.Context, q lease.Request) (lease.Lease, error) {
	if err := checkTTL(q.TTL); err != nil {
		return lease.Lease{}, err
	}
	if err := db.writable(); err != nil {
		return lease.Lease{}, err
	}
	if err := db.require(ctx, command.LevelLeases); err != nil {
		return lease.Lease{}, db.wrap(ctx, "begin lease", err)
	}
	first := lease.FirstCheckOf(ctx)
	q.Op, q.CheckFirst = lease.Grant, first != nil
	reply, err := requestLease.at(ctx, db.backend, q)
	if first != nil {
		*first = reply.First
	}
	return reply.Lease, db.wrap(ctx, "begin lease", err)
}

// validUntil returns until when the holder may rely on the lease if it was confirmed by the reply to a request sent then. The
// leader counts the whole time, and from later on. The difference leaves time for what the holder does at the end.
func (l *Lease) validUntil(sent time.Time) time.Time { return sent.Add(l.ttl - l.ttl/10) }

func (l *Lease) keepAlive(ctx context.Context) {
	every := lease.RenewEvery(l.ttl)
	wait := every
	for {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
		wait = every
		sent := time.Now()
		_, err := requestLease.at(ctx, l.db.backend, lease.Request{Op: lease.Renew, ID: l.id})
		switch {
		case err == nil:
			l.expiry.Reset(time.Until(l.validUntil(sent)))
		case errors.Is(err, ErrLeaseEnded):
			l.end(ErrLeaseEnded)
			return
		case errors.Is(err, leveldb.ErrClosed), errors.Is(err, ErrNotRunning):
			return // l.expiry ends it
		default:
			wait = every / 10
		}
	}
}

// DB returns a handle whose writes live as long as the lease: they fail with [ErrLeaseEnded] when it has ended, and its end deletes
// the keys that were written, as long as they were not written again in another way. Each key counts twice towards
// [Limits.MaxBatchSize].
func (l *Lease) DB() *DB { return l.db.Leases().DB(l.id) }

// Context returns a context that ends before the lease does, or when the lease is closed. Its cause is [ErrLeaseEnded].
//
// It ends too late in two cases: if another process ends the lease with [Leases.End], and if this process is paused, for example
// because its machine is suspended. So a write that must not happen after the end of the lease needs a condition, see
// [github.com/skiffdb/skiff/lock.Lock.Condition].
func (l *Lease) Context() context.Context { return l.ctx }

// ID returns the number of the lease, below 2^53, by which any process can use it, see [DB.Leases]. It is a secret: clients need
// no other right to renew or end the lease.
func (l *Lease) ID() uint64 { return l.id }

// Close ends the lease. When it returns nil, the keys are deleted. After an error, the lease ends by itself after its time. It may be
// called more than once.
//
// If ctx has ended, as when a program stops, Close still tries for up to two seconds. It never takes longer than the lease.
func (l *Lease) Close(ctx context.Context) error {
	l.stop()
	l.renewal.Wait()
	l.expiry.Stop()
	l.end(ErrLeaseEnded)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.ttl)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(closingTime, cancel) })()
	err := l.db.Leases().End(closing, l.id)
	if errors.Is(err, ErrLeaseEnded) {
		return nil
	}
	return err
}

// leaseholder has the lease for the writes of a handle.
type leaseholder interface {
	// current returns the lease for a write that begins now.
	current(ctx context.Context) (id uint64, err error)
	// another makes current return another lease than one that has ended, or returns [ErrLeaseEnded].
	another(ctx context.Context, ended uint64) error
}

// given is a leaseholder with one lease.
type given uint64

func (g given) current(context.Context) (uint64, error) { return uint64(g), nil }
func (given) another(context.Context, uint64) error     { return ErrLeaseEnded }

// leasedOps are the operations of a write whose keys live as long as a holder's lease.
type leasedOps struct {
	holder leaseholder
	ops    []command.Op
}

// attachment is the operations of a write whose keys are attached to one lease.
type attachment struct {
	lease uint64
	ops   []command.Op
}

// proposeLeased applies a write whose keys live as long as the handle's lease.
func (db *DB) proposeLeased(ctx context.Context, op string, w *session.Write) (session.Receipt, error) {
	plain := *db
	plain.lease = nil
	return plain.proposeAttached(ctx, op, w, []leasedOps{{db.lease, w.Ops}})
}

// proposeAttached applies a write, and attaches some of its keys to leases. It retries if a lease
// has expired that its holder can replace. db has no lease of its own.
func (db *DB) proposeAttached(ctx context.Context, op string, w *session.Write, leased []leasedOps) (session.Receipt, error) {
	if len(leased) == 0 {
		return db.propose(ctx, op, w)
	}
	for {
		attachments, err := currentLeases(ctx, leased)
		if err != nil {
			return session.Receipt{}, db.wrap(ctx, op, err)
		}
		r, err := db.propose(ctx, op, attach(w, attachments))
		conflict := new(session.Conflict)
		if !errors.Is(err, ErrConflict) || !errors.As(err, &conflict) {
			return r, err
		}
		expired := slices.IndexFunc(attachments, func(a attachment) bool { return conflict.Key == string(keyspace.Lease(a.lease)) })
		if expired < 0 {
			return r, err
		}
		if err := leased[expired].holder.another(ctx, attachments[expired].lease); err != nil {
			return r, &Error{Op: op, Node: db.backend.Node(), Err: err}
		}
	}
}

// currentLeases returns an attachment for each element of leased, in the same order.
func currentLeases(ctx context.Context, leased []leasedOps) ([]attachment, error) {
	attachments := make([]attachment, len(leased))
	for i, l := range leased {
		id, err := l.holder.current(ctx)
		if err != nil && !errors.Is(err, ErrRejected) && !protocol.IsLevelDB(err) {
			err = withCause(ErrNotApplied, err)
		}
		if err != nil {
			return nil, err
		}
		attachments[i] = attachment{id, l.ops}
	}
	return attachments, nil
}

// attach returns a write that also attaches keys to leases, if none of these has expired. Several
// attachments may have the same lease.
func attach(w *session.Write, attachments []attachment) *session.Write {
	leased := command.Write{Conditions: slices.Clip(w.Conditions), Ops: slices.Clip(w.Ops)}
	checked, used := map[uint64]bool{}, map[uint64]bool{}
	for _, a := range attachments {
		if !checked[a.lease] {
			checked[a.lease] = true
			leased.Conditions = append(leased.Conditions, command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(a.lease)})
		}
		for _, op := range a.ops { // what is deleted has no attachment any more
			leased.Ops = append(leased.Ops, command.Op{Kind: op.Kind, Key: keyspace.Attachment(a.lease, op.Key)})
		}
		if len(a.ops) > 0 && !used[a.lease] {
			used[a.lease] = true
			leased.Ops = append(leased.Ops, command.Op{Key: keyspace.LeaseUsed(a.lease)})
		}
	}
	write := session.NewWrite(leased)
	write.Versioned = true // an attachment is about the version that this write gives its keys, and no other one
	write.Keep, write.Token, write.Background = w.Keep, w.Token, w.Background
	return write
}

// Leases uses leases by their ids, from any process. It is safe for concurrent use.
type Leases struct{ db *DB }

// Leases returns the leases of the database's cluster.
func (db *DB) Leases() Leases { return Leases{db} }

// LeaseStatus is a lease as the leader sees it.
type LeaseStatus struct {
	ID   uint64        `json:"id"`
	TTL  time.Duration `json:"ttl"`           // in nanoseconds in JSON, as is Left
	Left time.Duration `json:"left"`          // until its end, if nobody renews it
	Key  string        `json:"key,omitempty"` // a description of its first key; only from [Leases.All]

	// MoreKeys means that Key is not the only key that was written under the lease. It is set only
	// by [Leases.All], and not by nodes of version 0.7.0 or earlier.
	MoreKeys bool `json:"more_keys,omitempty"`
}

// DB returns a handle whose writes live as long as a lease, see [Lease.DB].
func (l Leases) DB(id uint64) *DB {
	view := *l.db
	view.lease = given(id)
	return &view
}

// Grant begins a lease that is not renewed in the background, unlike [DB.NewLease].
func (l Leases) Grant(ctx context.Context, ttl time.Duration) (LeaseStatus, error) {
	granted, err := l.db.grant(ctx, lease.Request{TTL: ttl})
	return statusOf(granted), err
}

// Renew gives a lease its whole time again. The error is [ErrLeaseEnded] if it has ended.
func (l Leases) Renew(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.ask(ctx, "renew lease", lease.Request{Op: lease.Renew, ID: id})
}

// Status returns what is left of a lease. The error is [ErrLeaseEnded] if it has ended.
func (l Leases) Status(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.ask(ctx, "get lease", lease.Request{Op: lease.Look, ID: id})
}

// End ends a lease and deletes its keys, see [Lease.Close]. Its holder notices that when it renews the lease the next time, after a
// third of its time at the latest. The error is [ErrLeaseEnded] if it has ended already.
//
// Keys of [DB.WithTTL] share leases, so End can delete keys of other writers. To remove one key,
// use [DB.Delete].
func (l Leases) End(ctx context.Context, id uint64) error {
	_, err := l.ask(ctx, "end lease", lease.Request{Op: lease.End, ID: id})
	return err
}

func (l Leases) ask(ctx context.Context, op string, q lease.Request) (LeaseStatus, error) {
	if err := l.db.ok(); err != nil {
		return LeaseStatus{}, err
	}
	if err := l.db.require(ctx, command.LevelLeases); err != nil {
		return LeaseStatus{}, l.db.wrap(ctx, op, err)
	}
	reply, err := requestLease.at(ctx, l.db.backend, q)
	return statusOf(reply.Lease), l.db.wrap(ctx, op, err)
}

func statusOf(l lease.Lease) LeaseStatus {
	s := LeaseStatus{ID: l.ID, TTL: l.TTL, Left: l.Left, MoreKeys: l.MoreKeys}
	if l.Key != nil {
		s.Key = keyspace.Describe(l.Key)
	}
	return s
}

// All returns all leases in the order of their ids, and ends after an error. A client needs the right to administer: who knows an
// id may use the lease.
func (l Leases) All(ctx context.Context) iter.Seq2[LeaseStatus, error] {
	return func(yield func(LeaseStatus, error) bool) {
		var after uint64
		for {
			err := l.db.ok()
			if err == nil {
				err = l.db.require(ctx, command.LevelLeases)
			}
			var page lease.Reply
			if err == nil {
				page, err = requestLease.at(ctx, l.db.backend, lease.Request{Op: lease.List, ID: after})
			}
			if err != nil {
				yield(LeaseStatus{}, l.db.wrap(ctx, "list leases", err))
				return
			}
			if len(page.Leases) == 0 {
				return
			}
			for _, one := range page.Leases {
				if after = one.ID; !yield(statusOf(one), nil) {
					return
				}
			}
		}
	}
}
