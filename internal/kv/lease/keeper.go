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
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Config is what a Keeper needs of its node.
type Config struct {
	Address string // of the node
	// Read calls fn with the node's state, see [statemachine.Machine.Read].
	Read func(fn func(*storage.Store) error) error
	// Write applies a write and returns its version, which no other write of the same keys has. The node's state has it then.
	Write func(ctx context.Context, w command.Write, background bool) (version uint64, err error)
	// WriteFor is Write with the rights of a caller.
	WriteFor func(ctx context.Context, c access.Caller, w command.Write) (version uint64, err error)
	// Prove returns nil if the node has led at some time since the call, and its state has everything that was acknowledged
	// before.
	Prove  func(context.Context) error
	Logger *slog.Logger
}

// Keeper decides about the leases while its node leads. It is safe for concurrent use.
type Keeper struct {
	config Config

	asked   chan struct{} // has an element when there may be requests that wait
	waiting atomic.Int64  // how many requests need a term

	mu      sync.Mutex
	term    *term         // nil while another node decides, and while there is nothing to decide
	refused error         // why the latest takeover was refused; nil if it was not
	changed chan struct{} // closed when term changes
}

// New returns a keeper.
func New(c Config) *Keeper {
	return &Keeper{config: c, asked: make(chan struct{}, 1), changed: make(chan struct{})}
}

// Serve ends leases and answers requests until ctx ends, which has to happen when the node does not lead any more. It has one call
// at a time.
func (k *Keeper) Serve(ctx context.Context) {
	for ctx.Err() == nil {
		t, err := k.begin(ctx)
		if err == nil && t == nil {
			k.pause(ctx)
			continue
		}
		if err == nil {
			k.set(t, nil)
			t.run()
			k.set(nil, nil)
			t.running.Wait()
			continue
		}
		if errors.Is(err, errs.ErrNoSpace) { // it can last, so requests must not wait in silence
			k.set(nil, err)
		}
		k.config.Logger.Debug("the leader cannot take over the leases yet", "err", err)
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// checkEvery is how often a leader without leases looks for some: the write that begins one can arrive after its leader has lost the
// leadership.
const checkEvery = time.Minute

// pause waits until there may be something to decide.
func (k *Keeper) pause(ctx context.Context) {
	select {
	case <-time.After(checkEvery):
	case <-k.asked:
	case <-ctx.Done():
	}
}

func (k *Keeper) set(t *term, refused error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.term, k.refused = t, refused
	close(k.changed)
	k.changed = make(chan struct{})
}

// Do serves a request on the leader.
func (k *Keeper) Do(ctx context.Context, q Request) (r Reply, err error) {
	t, err := k.inOffice(ctx)
	if err != nil {
		return r, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })()
	switch q.Op {
	case Grant:
		if len(q.Name) > 0 {
			r.Lease, err = t.grantWithKey(ctx, q)
			r.First = err == nil && q.CheckFirst && k.isFirst(q.Name, r.Lease.Key)
		} else {
			r.Lease, err = t.grant(ctx, q.TTL)
		}
	case Renew:
		r.Lease, err = t.renew(ctx, q.ID)
	case Look:
		r.Lease, err = t.look(ctx, q.ID)
	case End:
		err = t.endNow(ctx, q.ID)
	case List:
		r.Leases, err = t.list(ctx, q.ID)
	default:
		err = errs.WithCause(errs.ErrRejected, errors.New("an unknown request about leases"))
	}
	return r, err
}

// inOffice returns the term of this node as keeper, and waits for its beginning.
func (k *Keeper) inOffice(ctx context.Context) (*term, error) {
	k.waiting.Add(1)
	defer k.waiting.Add(-1)
	select {
	case k.asked <- struct{}{}:
	default:
	}
	for waited := false; ; waited = true {
		k.mu.Lock()
		t, refused, changed := k.term, k.refused, k.changed
		k.mu.Unlock()
		if t != nil || waited && refused != nil {
			return t, refused
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errs.ContextError(ctx)
		}
	}
}

// isNeeded reports whether there are leases, or requests about them.
func (k *Keeper) isNeeded(ctx context.Context) (needed bool, err error) {
	if k.waiting.Load() > 0 {
		return true, nil
	}
	if err := k.config.Prove(ctx); err != nil { // otherwise the state may lack some
		return false, err
	}
	found := func(uint64, record) bool { needed = true; return false }
	err = k.config.Read(func(s *storage.Store) error {
		return errors.Join(each(s, keyspace.AllLeases(0), found), each(s, util.BytesPrefix(closedPrefix), found))
	})
	return needed, err
}

// begin makes this node the keeper, and reads the leases. It returns nil if there is nothing to decide.
func (k *Keeper) begin(ctx context.Context) (*term, error) {
	if needed, err := k.isNeeded(ctx); err != nil || !needed {
		return nil, err
	}
	before, err := versionOf(k.config, keeperKey)
	if err != nil {
		return nil, err
	}
	// Without the condition, the late write of an earlier leader could replace this one.
	version, err := k.config.Write(ctx, command.Write{
		Conditions: []command.Condition{{Kind: command.CondVersion, Key: keeperKey, Version: before}},
		Ops:        []command.Op{{Key: keeperKey, Value: []byte(k.config.Address)}},
	}, false)
	if err == nil {
		err = k.config.Prove(ctx)
	}
	if err != nil {
		return nil, err
	}
	t := newTerm(ctx, k.config, version)
	if err := t.load(); err != nil {
		t.leave(err)
		return nil, err
	}
	return t, nil
}

// keeperKey is the name of the record that says which leader decides.
var keeperKey = keyspace.Leases.Name([]byte("keeper"))
