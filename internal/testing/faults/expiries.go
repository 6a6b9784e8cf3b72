package faults

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Expiries is a workload whose clients write keys with TTLs, and change them with and without a
// choice of the TTL. Each key has one client, so the model knows until when it must exist, and
// whether it must be gone in the end.
var Expiries = Workload{"expiries", func(s *scope) work { return &expiries{scope: s} }}

// expiryGrace is how long after the last fault a key may outlive its TTL. A new leader restarts the
// leases, which last a few seconds here, and throttles their deletions for up to 30 s.
const expiryGrace = time.Minute

type expiries struct {
	*scope
	keys []*expiringKey
}

// expiringKey is the model of one key.
type expiringKey struct {
	key     []byte
	version uint64
	expiry  skiff.Expiry // as first read since the TTL was set; ExpiryNone until then
	until   time.Time    // it must exist until then, by the test's clock

	// After a write with an unknown outcome, a key may be permanent or not.
	mayStay, mustStay bool
}

func (e *expiries) begin(context.Context) error { return nil }

func (e *expiries) client(cl *client) (step func()) {
	var current *expiringKey
	return func() {
		ctx, cancel := cl.opContext()
		defer cancel()

		var keep bool
		switch {
		case current == nil || cl.rnd.IntN(200) == 0:
			current = e.newKey()
			keep = e.setTTL(ctx, cl, current)
		case cl.rnd.IntN(2) == 0:
			keep = e.read(ctx, cl.anyDB(), current)
		default:
			keep = e.rewrite(ctx, cl, current)
		}
		if !keep {
			current = nil
		}
	}
}

func (e *expiries) newKey() *expiringKey {
	e.mu.Lock()
	defer e.mu.Unlock()
	k := &expiringKey{key: e.key(strconv.Itoa(len(e.keys)))}
	e.keys = append(e.keys, k)
	return k
}

// swap rewrites a key on the condition of its version. A conflict means that the key is gone.
func (e *expiries) swap(ctx context.Context, db *skiff.DB, k *expiringKey) (outcome, error) {
	version, err := db.CompareAndSwap(ctx, k.key, k.version, nil)
	if err == nil {
		k.version = version
	}
	if errors.Is(err, skiff.ErrConflict) {
		e.sawGone(k)
	}
	return e.wrote(err), err
}

// setTTL creates or renews a key. Like the other steps, it reports whether the client goes on with it.
func (e *expiries) setTTL(ctx context.Context, cl *client, k *expiringKey) bool {
	ttl := time.Second + time.Duration(cl.rnd.IntN(2000))*time.Millisecond
	until := time.Now().Add(ttl)
	o, _ := e.swap(ctx, cl.db().WithTTL(ttl), k)
	if o == applied || o == unknown && until.Before(k.until) {
		k.until, k.expiry = until, skiff.ExpiryNone
	}
	return o == applied
}

func (e *expiries) rewrite(ctx context.Context, cl *client, k *expiringKey) bool {
	switch way := cl.rnd.IntN(100); {
	case way == 0:
		o, _ := e.swap(ctx, cl.db().WithoutTTL(), k)
		k.mayStay, k.mustStay = o != notApplied, o == applied
		return false
	case way == 1:
		return e.setTTL(ctx, cl, k)
	case way == 2: // a put that has not read the key replaces its TTL
		o := e.wrote(cl.db().WithContext(ctx).Put(k.key, nil, nil))
		k.mayStay, k.mustStay = o != notApplied, o == applied
		return false
	case way < 20:
		return e.keepBlindly(ctx, cl.db(), k)
	case way < 40:
		o, err := e.swap(ctx, cl.db(), k)
		if o == applied {
			e.failf("%s has a TTL, and was rewritten without a choice", k.key)
		}
		return errors.Is(err, skiff.ErrTTLUnspecified)
	}

	o, _ := e.swap(ctx, cl.db().KeepTTL(), k)
	return o == applied
}

// keepBlindly puts a key through KeepTTL without a condition. That must not revive an expired key.
func (e *expiries) keepBlindly(ctx context.Context, db *skiff.DB, k *expiringKey) bool {
	b := new(leveldb.Batch)
	b.Put(k.key, nil)
	version, err := db.KeepTTL().WriteIf(ctx, b)
	if errors.Is(err, skiff.ErrTTLUnspecified) {
		e.sawGone(k)
	}

	k.version = version
	return e.wrote(err) == applied
}

func (e *expiries) read(ctx context.Context, db *skiff.DB, k *expiringKey) bool {
	expiry, err := db.Expiry(ctx, k.key)
	switch {
	case !e.answered(err):
		return true
	case err != nil:
		e.sawGone(k)
		return false
	case expiry == skiff.ExpiryNone || k.expiry != skiff.ExpiryNone && expiry != k.expiry:
		e.failf("%s has the expiry %v, and had %v", k.key, expiry, k.expiry)
	}

	k.expiry = expiry
	return true
}

// sawGone checks a key that an operation has just found absent.
func (e *expiries) sawGone(k *expiringKey) {
	if early := time.Until(k.until); early > 0 {
		e.failf("%s has expired %v early", k.key, early)
	}
}

// check waits until the keys that must expire are gone, and then looks for the permanent ones.
func (e *expiries) check(ctx context.Context) {
	db := e.nodes.Client().WithContext(ctx)
	exists := func(k *expiringKey) bool {
		found, err := db.Has(k.key, nil)
		if err != nil {
			e.failf("%s: %v", k.key, err)
		}
		return found
	}

	limit := time.Now().Add(expiryGrace)
	for _, k := range e.keys {
		for !k.mayStay && exists(k) {
			if time.Now().After(limit) {
				e.failf("%s has outlived its TTL", k.key)
				return
			}
			time.Sleep(100 * time.Millisecond)
		}
	}

	for _, k := range e.keys {
		if k.mustStay && !exists(k) {
			e.failf("%s was made permanent, and is gone", k.key)
		}
	}
}
