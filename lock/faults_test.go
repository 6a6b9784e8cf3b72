package lock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// Under crashes and partitions, a lock or a semaphore never has too many valid holders. A lock's
// fencing tokens increase, and writes with an old token fail.
// Every lease expires, and none expires early.
func TestLocksUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed, duration := faults.Setup(t, 10*time.Second)

	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithSeed(seed), skifftest.WithOptions(faults.TinyTables))
		c.WaitReady()

		working, end := context.WithTimeout(t.Context(), duration)
		defer end()
		var running sync.WaitGroup
		room, hall := &room{t: t, name: "room", permits: 1}, &room{t: t, name: "hall", permits: 2}

		for i := range 11 {
			room := room
			if i >= 6 {
				room = hall
			}
			rnd := rand.New(rand.NewPCG(seed, uint64(i)))
			running.Go(func() {
				for working.Err() == nil {
					room.visit(working, c, rnd)
				}
			})
		}

		var leases counter
		for i := range 6 {
			rnd := rand.New(rand.NewPCG(seed, uint64(100+i)))
			running.Go(func() {
				for n := 0; working.Err() == nil; n++ {
					checkLease(working, t, c, rnd, fmt.Sprintf("lease/%d/%d", i, n))
					leases.add()
				}
			})
		}

		for round := seed; working.Err() == nil && !t.Failed(); round++ {
			faults.Shake(t, c, round, min(5*time.Second, duration))
			time.Sleep(10 * time.Second) // each new leader restarts the TTL of all leases
		}
		running.Wait()
		time.Sleep(time.Minute)

		db := c.Client()
		for l, err := range db.Leases().All(t.Context()) {
			t.Errorf("lease %d with key %s has not ended, %v", l.ID, l.Key, err)
		}

		it := db.NewIterator(nil, nil)
		defer it.Release()
		for it.Next() {
			if string(it.Key()) != "written" {
				t.Errorf("key %q is left of a lease", it.Key())
			}
		}

		if room.visits+hall.visits == 0 {
			t.Error("neither the lock nor the semaphore was ever acquired")
		}
		t.Logf("%d had the lock, %d of them lost it, %d writes with an old token were refused; %d leases",
			room.visits, room.lost, room.refused, leases.n)
	})
}

type counter struct {
	mu sync.Mutex
	n  int
}

func (c *counter) add() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n++
}

// room is the critical section that the lock protects.
type room struct {
	t                     *testing.T
	name                  string
	permits               int
	mu                    sync.Mutex
	inside                []*lock.Lock // the holders, and those that have lost the lock
	token                 uint64
	visits, lost, refused int
}

// visit holds the lock for a random time. Some holders simulate a pause, and then continue as if
// they still held the lock.
func (r *room) visit(ctx context.Context, c *skifftest.Cluster, rnd *rand.Rand) {
	db, still := c.Client(), rnd.IntN(4) == 0
	members := c.Members()
	if node := c.DB(members[rnd.IntN(len(members))]); node != nil && !still { // the node is running
		db = node
	}
	if still {
		own, err := skiff.Dial(ctx, []string{c.Address(members[0]), c.Address(members[1])},
			skiff.DialOptions{Transport: c.Transport("still")})
		if err != nil {
			return
		}
		defer own.Close()
		db = own
	}

	// Some waiters give up, which their successors must not take for a release.
	waiting, giveUp := context.WithTimeout(ctx, time.Duration(1+rnd.IntN(20))*time.Second)
	defer giveUp()
	l, err := lock.Take(waiting, db, r.name, lock.Options{
		TTL:    time.Duration(1+rnd.IntN(4)) * time.Second,
		Places: r.permits,
	})
	if err != nil {
		time.Sleep(100 * time.Millisecond)
		return
	}

	r.enter(l)
	stay := time.Duration(rnd.IntN(3000)) * time.Millisecond
	if still {
		_ = db.Close() // stops the lease's keep-alives
		time.Sleep(3 * stay)
	}
	select {
	case <-time.After(stay):
	case <-l.Context().Done():
		r.mu.Lock()
		r.lost++
		r.mu.Unlock()
	}

	r.write(ctx, c.Client(), l)
	r.leave(l)

	closing, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = l.Close(closing) // otherwise the lease expires
}

func (r *room) leave(l *lock.Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inside = slices.DeleteFunc(r.inside, func(other *lock.Lock) bool { return other == l })
}

func (r *room) enter(l *lock.Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inside = slices.DeleteFunc(r.inside, func(other *lock.Lock) bool { return other.Context().Err() != nil })
	if len(r.inside) >= r.permits {
		r.t.Errorf("two have the lock, or one permit of %s, with tokens %d and %d",
			r.name, r.inside[0].Token(), l.Token())
	}
	if r.permits == 1 && l.Token() <= r.token {
		r.t.Errorf("token %d comes after %d", l.Token(), r.token)
	}

	r.inside, r.token = append(r.inside, l), l.Token()
	r.visits++
}

// write writes on the condition that the lock is held.
func (r *room) write(ctx context.Context, db *skiff.DB, l *lock.Lock) {
	r.mu.Lock()
	latest := r.token
	r.mu.Unlock()

	batch := new(leveldb.Batch)
	batch.Put([]byte("written"), fmt.Append(nil, l.Token()))
	_, err := db.WriteIf(ctx, batch, l.Condition())

	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && r.permits == 1 && latest > l.Token() {
		r.t.Errorf("a write with token %d came through after token %d", l.Token(), latest)
	}
	if errors.Is(err, skiff.ErrConflict) {
		r.refused++
	}
}

// checkLease renews a lease for a while by its id, and checks when its key is gone.
func checkLease(ctx context.Context, t *testing.T, c *skifftest.Cluster, rnd *rand.Rand, key string) {
	db := c.Client()
	ttl := time.Duration(1000+rnd.IntN(4000)) * time.Millisecond
	earliestEnd := time.Now().Add(ttl)
	if err := db.WithContext(ctx).WithTTL(ttl).Put([]byte(key), nil, nil); err != nil {
		return
	}

	// The key may share an older lease with a longer TTL. That TTL counts only from a renewal.
	var id uint64
	var leaseTTL time.Duration
	for l, err := range db.Leases().All(ctx) {
		if err == nil && l.Key == fmt.Sprintf("%q", key) {
			id, leaseTTL = l.ID, l.TTL
		}
	}

	for range rnd.IntN(10) {
		time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond)
		now := time.Now()
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := db.Leases().Renew(attempt, id)
		cancel()
		if errors.Is(err, skiff.ErrLeaseEnded) {
			break
		}
		if err == nil {
			earliestEnd = now.Add(leaseTTL)
		}
	}

	for ctx.Err() == nil {
		there, err := db.WithContext(ctx).Has([]byte(key), nil)
		if err == nil && !there {
			if early := time.Until(earliestEnd); early > 0 {
				t.Errorf("%s expired %v early; its TTL is %v, and its lease's TTL is %v", key, early, ttl, leaseTTL)
			}
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}
