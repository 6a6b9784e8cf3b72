package lease

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

func (t *term) grant(ctx context.Context, ttl time.Duration) (Lease, error) {
	l, err := t.add(NewID(), ttl)
	if err != nil {
		return Lease{}, err
	}
	defer t.release(l)
	if _, err := t.Write(ctx, t.beginning(l), false); err != nil {
		if errors.Is(err, errs.ErrNoSpace) && errors.Is(err, errs.ErrNotApplied) {
			t.forget(l) // there is nothing to revoke
		}
		return Lease{}, t.explain(err)
	}
	l.since, l.whole = time.Now(), true
	return l.status(), nil
}

var errBegun = errors.New("the lease has begun")

// add holds a lease that begins. It is in memory before the write, whose result may get lost.
func (t *term) add(id uint64, ttl time.Duration) (*lease, error) {
	if ttl < time.Millisecond || ttl > MaxTTL {
		return nil, errs.WithCause(errs.ErrRejected, fmt.Errorf("a lease of %v", ttl))
	}
	ttl = time.Duration(milliseconds(ttl)) * time.Millisecond // as the record has it
	l := &lease{id: id, ttl: ttl, since: time.Now(), left: ttl}
	room := MaxLeases
	if ttl <= short {
		room += moreShort
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[id] != nil {
		return nil, errBegun
	}
	if len(t.leases) >= room {
		return nil, errs.WithCause(errs.ErrTooManyLeases, fmt.Errorf("the cluster has %d, and room for no more of %v", room, ttl))
	}
	t.leases[l.id] = l
	t.queue.add(l)
	t.hold(l)
	return l, nil
}

// beginning returns the write that begins a lease, unless it has begun.
func (t *term) beginning(l *lease) command.Write {
	return command.Write{
		Conditions: []command.Condition{t.whileKeeper(), {Kind: command.CondVersion, Key: keyspace.Lease(l.id)}},
		Ops:        []command.Op{{Key: keyspace.Lease(l.id), Value: record{l.ttl, l.ttl}.encode()}},
	}
}

// grantWithKey begins a lease that has a key from the beginning, or returns the one that an earlier try has begun.
func (t *term) grantWithKey(ctx context.Context, q Request) (status Lease, err error) {
	l, err := t.add(q.ID, q.TTL)
	switch {
	case err == nil:
		status, err = t.beginWithKey(l, q)
	case errors.Is(err, errBegun):
		status, err = t.look(ctx, q.ID)
	}
	if err != nil {
		return Lease{}, err
	}
	err = t.Read(func(s *storage.Store) error { status.Key, _ = firstKey(s, q.ID); return nil })
	if err == nil && status.Key == nil {
		err = errs.ErrLeaseEnded
	}
	return status, err
}

// beginWithKey writes the beginning of a lease that is held, together with its key. It waits for the result also if the caller gives
// up: whoever ends the lease must find all of it. After the term, the write has no effect.
func (t *term) beginWithKey(l *lease, q Request) (Lease, error) {
	defer t.release(l)
	w := t.beginning(l)
	w.Ops = append(w.Ops, command.Op{Kind: command.OpAppend, Key: q.Name, Value: q.Value},
		command.Op{Kind: command.OpAppend, Key: keyspace.Attachment(l.id, q.Name)}, command.Op{Key: keyspace.LeaseUsed(l.id)})
	if _, err := t.WriteFor(t.ctx, q.Caller, w); err != nil {
		if errors.Is(err, errs.ErrRejected) || errors.Is(err, errs.ErrNoSpace) && errors.Is(err, errs.ErrNotApplied) {
			t.forget(l) // there is nothing to end
		}
		return Lease{}, t.explain(err)
	}
	l.since, l.whole = time.Now(), true
	return l.status(), nil
}

// explain returns the error of a write, or that this node does not decide any more.
func (t *term) explain(err error) error {
	if errors.Is(err, errs.ErrConflict) {
		if keeper := t.checkKeeper(); keeper != nil {
			return keeper
		}
	}
	return err
}

// NewID returns an id that cannot be guessed, since a caller that knows it may use the lease. It fits into a number of JavaScript.
//
// Requests with the same id get the same lease, and copies of a process that were resumed from one memory may draw the same random
// numbers. So the id also depends on the time, and on what is written with the lease.
func NewID(written ...[]byte) uint64 {
	for {
		h := sha256.New()
		fmt.Fprintln(h, rand.Text(), time.Now().UnixNano())
		for _, b := range written {
			h.Write(b)
		}
		if id := binary.BigEndian.Uint64(h.Sum(nil)) >> (64 - idBits); id != 0 {
			return id
		}
	}
}

const idBits = 53

// IsID reports whether [NewID] can have returned an id.
func IsID(id uint64) bool { return id != 0 && id>>idBits == 0 }

func (t *term) renew(ctx context.Context, id uint64) (Lease, error) {
	arrived := time.Now()
	l, err := t.find(ctx, id)
	if err != nil {
		return Lease{}, err
	}
	l.kept = true
	if l.whole {
		if l.since.Before(arrived) {
			l.since = arrived
		}
		t.mu.Unlock()
		return t.look(ctx, id)
	}
	t.hold(l)
	t.mu.Unlock()
	defer t.release(l)
	if err := t.note(ctx, l, l.ttl, false); err != nil {
		return Lease{}, err
	}
	if l.since.Before(arrived) {
		l.since = arrived
	}
	l.left, l.whole, l.noted = l.ttl, true, false
	return l.status(), nil
}

// look returns a lease. If it was renewed before, this confirms it.
func (t *term) look(ctx context.Context, id uint64) (Lease, error) {
	if err := t.prove(ctx); err != nil {
		return Lease{}, err
	}
	l, err := t.find(ctx, id) // after the proof: its end may have come meanwhile
	if err != nil {
		return Lease{}, err
	}
	defer t.mu.Unlock()
	return l.status(), nil
}

// endNow ends a lease before its time.
func (t *term) endNow(ctx context.Context, id uint64) error {
	l, err := t.find(ctx, id)
	if err != nil {
		return err
	}
	t.hold(l)
	t.mu.Unlock()
	defer t.release(l)
	return t.end(ctx, l, false)
}

// note writes into the record of a lease that is held what is left of it.
func (t *term) note(ctx context.Context, l *lease, left time.Duration, background bool) error {
	err := t.replace(ctx, l, background, command.Op{Key: keyspace.Lease(l.id), Value: record{l.ttl, left}.encode()})
	if errors.Is(err, errs.ErrLeaseEnded) { // the end was interrupted, and is continued at once
		l.since, l.left = time.Now(), 0
		t.close(l)
	}
	return err
}

// replace changes the record of a lease that is held. A write about the lease that was given up, and is still on its way, has no effect
// after that. The error is [errs.ErrLeaseEnded] if there is no record any more.
func (t *term) replace(ctx context.Context, l *lease, background bool, ops ...command.Op) error {
	name := keyspace.Lease(l.id)
	for {
		version, err := versionOf(t.Config, name)
		if err != nil {
			return err
		}
		if version == 0 {
			return cmp.Or(t.prove(ctx), errs.ErrLeaseEnded)
		}
		err = t.write(ctx, command.Write{
			Conditions: []command.Condition{{Kind: command.CondVersion, Key: name, Version: version}}, Ops: ops,
		}, background)
		if !errors.Is(err, errs.ErrConflict) {
			return err
		}
	}
}

// list returns the leases after an id, in the order of their ids.
func (t *term) list(ctx context.Context, after uint64) (list []Lease, err error) {
	if err := t.prove(ctx); err != nil {
		return nil, err
	}
	err = t.Read(func(s *storage.Store) error {
		list = nil
		err := each(s, keyspace.AllLeases(after), func(id uint64, r record) bool {
			key, more := firstKey(s, id)
			list = append(list, Lease{ID: id, TTL: r.ttl, Left: r.left, Key: key, MoreKeys: more})
			return len(list) < pageSize
		})
		return err
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range list {
		if l := t.leases[list[i].ID]; l != nil && l.held == nil {
			list[i].Left = l.status().Left
		}
	}
	return list, err
}

// firstKey returns the first name that is attached to a lease, and whether there are more.
func firstKey(s *storage.Store, id uint64) (name []byte, more bool) {
	it := s.NewIterator(keyspace.Attachments(id), nil)
	defer it.Release()
	if !it.First() {
		return nil, false
	}
	name, _ = keyspace.Attached(it.Key())
	name = append([]byte{}, name...) // Next reuses the buffer
	return name, it.Next()
}
