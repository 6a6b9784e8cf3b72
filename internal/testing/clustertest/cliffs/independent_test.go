package cliffs_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

const (
	crowdSize = 200
	spacing   = 100 * time.Microsecond // between callers; simultaneous ones would share a batch too easily
)

// Calls on different keys must not wait for each other's round trips. Loopback hides such queues.
// On the fake clock, only waiting takes time.
func TestIndependentCallsDoNotQueue(t *testing.T) {
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			atFollowerAndByDial(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
				h := newHandles(t, c, db)
				h.slowest(t, op, "warm", 1) // opens connections and sessions
				if lone, crowd := h.slowest(t, op, "lone", 1), h.slowest(t, op, "crowd", crowdSize); crowd > 3*lone {
					t.Errorf("one call takes %v, and %d take %v, want at most three times as long", lone, crowdSize, crowd)
				}
			})
		})
	}
}

type operation struct {
	name    string
	prepare func(*caller) error // is not timed; may be nil
	call    func(*caller) error
}

var operations = []operation{
	{"Get", put, func(c *caller) error { return errOf(c.db.Get(c.key, nil)) }},
	{"Has", put, func(c *caller) error { return errOf(c.db.Has(c.key, nil)) }},
	{"GetMany", put, func(c *caller) error { return errOf(c.db.GetMany(c.ctx, c.key, c.keys.Limit)) }},
	{"TimeOf", writeIf, func(c *caller) error { return errOf(c.db.TimeOf(c.ctx, c.version)) }},
	{"Put", nil, put},
	{"Delete", put, func(c *caller) error { return c.db.Delete(c.key, nil) }},
	{"CompareAndSwap", writeIf, func(c *caller) error { return errOf(c.db.CompareAndSwap(c.ctx, c.key, c.version, nil)) }},
	{"WithCommit, a handle each", nil, func(c *caller) error { return c.db.WithCommit(skiff.CommitAll).Put(c.key, nil, nil) }},
	{"WithTTL second", nil, func(c *caller) error { return c.db.WithTTL(time.Second).Put(c.key, nil, nil) }},
	{"WithTTL hour", nil, func(c *caller) error { return c.db.WithTTL(time.Hour).Put(c.key, nil, nil) }},
	{"WithTTL mixed", nil, func(c *caller) error { return c.db.WithTTL(c.ttl()).Put(c.key, nil, nil) }},
	{"WithCommit", nil, func(c *caller) error { return c.everywhere.Put(c.key, nil, nil) }},
	{"Append", nil, func(c *caller) error { return errOf(c.db.Append(c.ctx, c.key, nil)) }},
	{"WriteIf", nil, writeIf},
	{"DeleteRange", put, func(c *caller) error { return errOf(c.db.DeleteRange(c.ctx, c.keys)) }},
	{"Resolve", abandonPut, func(c *caller) error { return errOf(c.db.Resolve(c.ctx, c.token)) }},

	{"iterator", put, func(c *caller) error { return drain(c.db.NewIterator(c.keys, nil)) }},
	{"key iterator", put, func(c *caller) error { return drain(c.db.NewKeyIterator(c.keys, nil)) }},
	{"snapshot", put, func(c *caller) error {
		s, err := c.db.GetSnapshot()
		if err != nil {
			return err
		}
		defer s.Release()
		return errOf(s.Get(c.key, nil))
	}},
	{"View", put, func(c *caller) error {
		return c.db.View(c.ctx, func(tx *skiff.Tx) error { return errOf(tx.Get(c.key)) })
	}},
	{"Update", put, func(c *caller) error { return c.update(c.key, func() error { return nil }) }},
	{"Update with scan", put, func(c *caller) error {
		return c.db.Update(c.ctx, func(tx *skiff.Tx) error { return errors.Join(drain(tx.NewIterator(c.keys)), tx.Put(c.key, nil)) })
	}},
	{"Update with retry", put, updateWithRetry},
	{"Update with retry beside a hot key", func(c *caller) error {
		for range 2 { // these may queue, and end with ctx
			go c.update([]byte("hot"), func() error { return nil })
		}
		return put(c)
	}, updateWithRetry},

	{"lease Grant", nil, grant},
	{"lease Renew", grant, func(c *caller) error { return errOf(c.db.Leases().Renew(c.ctx, c.lease.ID)) }},
	{"lease Revoke", func(c *caller) error {
		return errors.Join(grant(c), c.db.Leases().DB(c.lease.ID).Put(c.key, nil, nil))
	},
		func(c *caller) error { return c.db.Leases().Revoke(c.ctx, c.lease.ID) }},
	{"lease expiry", nil, awaitExpiry},
	{"lock Take", nil, func(c *caller) error { return c.unlock(lock.Take(c.ctx, c.db, c.name, lock.Options{})) }},
	{"lock Try", nil, func(c *caller) error { return c.unlock(lock.Try(c.ctx, c.db, c.name, lock.Options{})) }},

	{"Watch", nil, func(c *caller) error { return awaitCursor(c.db.Watch(c.ctx, c.keys)) }},
	{"Watch WithState", put, func(c *caller) error { return awaitCursor(c.db.Watch(c.ctx, c.keys, skiff.WithState())) }},
	{"cache Open", put, func(c *caller) error { return errOf(cache.Open(c.ctx, c.db, c.keys)) }},
	{"cache Wait", nil, func(c *caller) error {
		shared, err := c.cache()
		if err = errors.Join(err, writeIf(c)); err != nil {
			return err
		}
		return shared.Wait(c.ctx, c.version)
	}},

	{"table Insert", nil, func(c *caller) error { return c.rows.Insert(c.ctx, c.name, time.Now()) }},
	{"table GetMany", swapRow, func(c *caller) error { return errOf(c.rows.GetMany(c.ctx, c.name, "absent")) }},
	{"table Update", nil, func(c *caller) error { return errOf(c.rows.Update(c.ctx, c.name, c.deadline)) }},
	{"table WithExpiry", nil, func(c *caller) error { return errOf(c.expiring.Update(c.ctx, c.name, c.deadline)) }},
	{"table CompareAndSwap", swapRow, swapRow},

	{"web get", put, webRequest("GET", "/kv/KEY")},
	{"web put", nil, webRequest("PUT", "/kv/KEY?ttl=1s")},
	{"web list", put, webRequest("GET", "/kv?prefix=KEY")},
}

// handles is what all callers share, as they would in a program.
type handles struct {
	db, everywhere, leader *skiff.DB
	rows, expiring         *table.Table[string, time.Time]
	web                    http.Handler
	cache                  func() (*cache.Cache, error) // opens it once; it ends with db
}

// caller is one caller, with a key and a TTL of its own.
type caller struct {
	*handles
	ctx    context.Context
	name   string
	key    []byte
	keys   *util.Range
	number int

	// Results of earlier steps:
	version uint64
	lease   skiff.LeaseStatus
	token   skiff.Token
}

func newHandles(t *testing.T, c *skifftest.Cluster, db *skiff.DB) *handles {
	rows := table.New[string, time.Time](db, "rows/")
	return &handles{
		db:         db,
		everywhere: db.WithCommit(skiff.CommitAll),
		leader:     c.DB(c.WaitLeader()),
		web:        web.Handler(db, web.Options{Anonymous: db}),
		rows:       rows,
		expiring:   rows.WithExpiry(func(deadline time.Time) time.Time { return deadline }),
		cache:      sync.OnceValues(func() (*cache.Cache, error) { return cache.Open(t.Context(), db, nil) }),
	}
}

// slowest returns the highest latency of n concurrent calls.
func (h *handles) slowest(t *testing.T, op operation, prefix string, n int) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var prepared, finished sync.WaitGroup
	prepared.Add(n)
	took, errs := make([]time.Duration, n), make([]error, n)
	for i := range n {
		key := fmt.Appendf(nil, "%s%04d", prefix, i)
		c := &caller{handles: h, ctx: ctx, name: string(key), key: key, keys: util.BytesPrefix(key), number: i}
		finished.Go(func() {
			if op.prepare != nil {
				errs[i] = op.prepare(c)
			}
			prepared.Done()
			prepared.Wait()
			time.Sleep(10*oneWay + time.Duration(i)*spacing) // earlier traffic has ended by then
			start := time.Now()
			if errs[i] == nil {
				errs[i] = op.call(c)
				took[i] = time.Since(start)
			}
		})
	}

	finished.Wait()
	if err := cmp.Or(errs...); err != nil {
		t.Fatalf("%s: %v", prefix, err)
	}
	return slices.Max(took)
}

func errOf[T any](_ T, err error) error { return err }

func put(c *caller) error { return c.db.Put(c.key, nil, nil) }

func writeIf(c *caller) (err error) {
	var b leveldb.Batch
	b.Put(c.key, nil)
	c.version, err = c.db.WriteIf(c.ctx, &b, skiff.IfAbsent(c.key))
	return err
}

// update reads and writes a key, and calls between in each attempt.
func (c *caller) update(key []byte, between func() error) error {
	return c.db.Update(c.ctx, func(tx *skiff.Tx) error { return errors.Join(errOf(tx.Has(key)), between(), tx.Put(key, nil)) })
}

// updateWithRetry has one conflict, on the caller's own key.
func updateWithRetry(c *caller) error {
	return c.update(c.key, sync.OnceValue(func() error { return c.leader.Put(c.key, nil, nil) }))
}

// abandonPut gets a token, by giving up on a put that is in flight.
func abandonPut(c *caller) error {
	if err := put(c); err != nil { // opens the session
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, 2*oneWay)
	defer cancel()
	err := c.db.WithContext(ctx).Put(c.key, nil, nil)
	if e, ok := errors.AsType[*skiff.Error](err); ok && e.Token != "" {
		c.token = e.Token
		return nil
	}
	return fmt.Errorf("no token in %w", err)
}

func grant(c *caller) (err error) {
	c.lease, err = c.db.Leases().Grant(c.ctx, time.Minute)
	return err
}

// awaitExpiry writes a key for about a second, and tries to replace it until it has expired. These
// attempts are the normal writes to which deletions yield.
func awaitExpiry(c *caller) error {
	lease, err := c.db.Leases().Grant(c.ctx, time.Second+time.Duration(c.number)*time.Millisecond)
	if err = errors.Join(err, c.db.Leases().DB(lease.ID).Put(c.key, nil, nil)); err != nil {
		return err
	}
	for {
		if _, err := c.db.PutIfAbsent(c.ctx, c.key, nil); !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}

func swapRow(c *caller) (err error) {
	c.version, err = c.rows.CompareAndSwap(c.ctx, c.name, c.version, time.Now())
	return err
}

func (c *caller) ttl() time.Duration { return time.Duration(1+c.number*c.number) * time.Second }

func (c *caller) deadline(time.Time, bool) (time.Time, error) { return time.Now().Add(c.ttl()), nil }

func (c *caller) unlock(l *lock.Lock, err error) error {
	if err != nil {
		return err
	}
	return l.Close(c.ctx)
}

func drain(it iterator.Iterator) error {
	defer it.Release()
	for it.Next() {
	}
	return it.Error()
}

func awaitCursor(watch iter.Seq2[skiff.Commit, error]) error {
	for commit, err := range watch {
		if err != nil || commit.Cursor != "" {
			return err
		}
	}
	return errors.New("the watch has ended")
}

// webRequest calls the handler directly, without a socket.
func webRequest(method, path string) func(*caller) error {
	return func(c *caller) error {
		w := httptest.NewRecorder()
		c.web.ServeHTTP(w, httptest.NewRequestWithContext(c.ctx, method, "http://localhost"+strings.Replace(path, "KEY", c.name, 1), nil))
		if w.Code >= 300 {
			return fmt.Errorf("status %d: %s", w.Code, w.Body)
		}
		return nil
	}
}
