package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// cluster is the log and the state that all leaders share.
type cluster struct {
	t       *testing.T
	machine *statemachine.Machine
	mu      sync.Mutex
	index   uint64

	// The settings of the next leader. heardLeader is [Config.HeardLeader].
	heardLeader func() time.Time
	congested   bool
}

// bubble runs a test in a synctest bubble, with a new cluster.
func bubble(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		store, err := storage.OpenMemory(nil)
		require.NoError(t, err)
		test(t, newCluster(t, store))
		if err := store.Close(); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute) // let goleveldb's last goroutine exit
	})
}

func newCluster(t *testing.T, store *storage.Store) *cluster {
	return newClusterAt(t, store, command.SupportedLevels.Latest().Number)
}

func newClusterAt(t *testing.T, store *storage.Store, level uint64) *cluster {
	m, err := statemachine.New(store, statemachine.Config{})
	require.NoError(t, err)
	c := &cluster{t: t, machine: m, heardLeader: time.Now}
	c.apply(command.EncodeRegister(command.Proof{1}))
	for _, level := range command.SupportedLevels[1:level] {
		c.apply(command.EncodeLevel(level))
	}
	return c
}

func (c *cluster) apply(data []byte) command.Result {
	c.index++
	results, err := c.machine.Apply([]statemachine.Entry{{Index: c.index, Term: 1, Data: data}})
	require.NoError(c.t, err)
	return results[0]
}

// write applies a write, and returns its version.
func (c *cluster) write(w command.Write) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seq := c.index
	r := c.apply(command.EncodeWrites(1, command.Proof{1}, seq, seq, nil, [][]byte{command.EncodeWrite(w)}))
	if rejected := r.Outcomes[0].Rejected; len(rejected) > 0 {
		if _, readOnly := rejected[0].ReadOnlyOp(); readOnly {
			return 0, errs.ErrReadOnly
		}
		return 0, errs.WithCause(errs.ErrConflict, fmt.Errorf("condition %d", rejected[0].Condition))
	}
	return r.Index, nil
}

func (c *cluster) has(name string) bool {
	_, _, err := c.machine.Get(keyspace.Users.Name([]byte(name)), nil)
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		c.t.Fatal(err)
	}
	return err == nil
}

// put writes a user key and attaches it to a lease.
func (c *cluster) put(name string, id uint64) error {
	key := keyspace.Users.Name([]byte(name))
	_, err := c.write(command.Write{
		Conditions: []command.Condition{{Kind: command.CondPresent, Key: keyspace.Lease(id)}},
		Ops:        []command.Op{{Key: key}, {Key: keyspace.Attachment(id, key)}, {Key: keyspace.LeaseUsed(id)}},
	})
	return err
}

// set writes an internal key without a lease.
func (c *cluster) set(key, value []byte) {
	c.t.Helper()
	_, err := c.write(command.Write{Ops: []command.Op{{Key: key, Value: value}}})
	require.NoError(c.t, err)
}

// leader is a node that believes it is the leader until depose is called. wait blocks until its
// Keeper has stopped.
type leader struct {
	*Keeper
	depose, wait func()
	mu           sync.Mutex
	before       func()
	proof        error
	// inFlight makes writes take effect even if their context is canceled.
	inFlight bool
	// maxOps makes larger writes fail with refusal; 0 means no limit.
	maxOps  int
	refusal error
	// congested makes background writes wait until they are canceled.
	congested bool
	// repliesLost makes writes take effect, but report an unknown outcome.
	repliesLost atomic.Bool
	// late holds the writes that were abandoned, and may still arrive.
	late []command.Write
}

// beforeWrites sets a hook that is called before each write.
func (l *leader) beforeWrites(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.before = do
}

// prove implements Config.ConfirmLeadership with the result that the test has set.
func (l *leader) prove(context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.proof
}

func (c *cluster) lead() *leader { return c.leadWith(func() {}) }

// leadWith starts a leader that calls a hook before each write, from the first one on.
func (c *cluster) leadWith(before func()) *leader {
	l := &leader{before: before, congested: c.congested}
	l.Keeper = New(Config{
		Address:           "a",
		Now:               func() int64 { return time.Now().UnixMicro() },
		Latest:            func() int64 { return time.Now().UnixMicro() },
		HeardLeader:       c.heardLeader,
		Logger:            slog.New(slog.DiscardHandler),
		Read:              c.machine.Read,
		ConfirmLeadership: l.prove,
		Write: func(ctx context.Context, w command.Write, priority Priority) (uint64, error) {
			l.mu.Lock()
			before, maxOps, refusal, congested := l.before, l.maxOps, l.refusal, l.congested
			l.mu.Unlock()
			before()
			if congested && priority == Background {
				<-ctx.Done()
			}
			if maxOps > 0 && len(w.Ops) > maxOps {
				return 0, refusal
			}
			if ctx.Err() != nil && !l.inFlight {
				l.late = append(l.late, w)
				return 0, errs.WithCause(errs.ErrUnknownOutcome, ctx.Err())
			}
			version, err := c.write(w)
			if l.repliesLost.Load() {
				return 0, errs.ErrUnknownOutcome
			}
			return version, err
		},
		WriteFor: func(ctx context.Context, _ access.Caller, w command.Write) (uint64, error) {
			return l.config.Write(ctx, w, Queued)
		},
	})
	ctx, cancel := context.WithCancel(c.t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { l.Serve(ctx) })
	l.depose, l.wait = cancel, serving.Wait
	synctest.Wait()
	return l
}

func (l *leader) stop() {
	l.depose()
	l.wait()
}

func (l *leader) do(t *testing.T, q Request) Lease {
	t.Helper()
	r, err := l.Do(t.Context(), q)
	require.NoError(t, err)
	return r.Lease
}

func (l *leader) wantError(t *testing.T, q Request, want error) {
	t.Helper()
	if _, err := l.Do(t.Context(), q); !errors.Is(err, want) {
		t.Errorf("request %+v: got %v, want %v", q, err, want)
	}
}

// A leader without leases makes no lease writes. It detects a lease that an earlier leader's
// delayed write has granted, and expires it.
func TestLeaderWithoutLeases(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		before := c.index
		leader := c.lead()
		defer leader.stop()
		time.Sleep(time.Hour)
		if c.index != before {
			t.Errorf("it has made %d writes, want none", c.index-before)
		}
		if _, err := c.write(command.Write{
			Ops: []command.Op{{Key: keyspace.Lease(1), Value: record{ttl: time.Minute, left: time.Minute}.encode()}},
		}); err != nil {
			t.Fatal(err)
		}
		require.NoError(t, c.put("k", 1))
		synctest.Sleep(time.Minute + leaseCheckInterval)
		if c.has("k") {
			t.Error("an earlier leader's lease does not expire")
		}
	})
}

// When long leases have reached MaxLeases, short leases for locks can still be granted.
func TestShortLeasesHaveExtraCapacity(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		leader.do(t, Request{Op: Grant, TTL: time.Hour})
		fill := func(n int) {
			leader.term.mu.Lock()
			defer leader.term.mu.Unlock()
			for id := uint64(1); len(leader.term.leases) < n; id++ {
				leader.term.leases[id] = &lease{id: id}
			}
		}

		fill(MaxLeases)
		if _, err := leader.Do(t.Context(), Request{Op: Grant, TTL: time.Hour}); !errors.Is(err, errs.ErrTooManyLeases) {
			t.Errorf("one more for an hour: %v, want ErrTooManyLeases", err)
		}

		leader.do(t, Request{Op: Grant, TTL: time.Minute})
		fill(MaxLeases + extraShortLeases)
		if _, err := leader.Do(t.Context(), Request{Op: Grant, TTL: time.Second}); !errors.Is(err, errs.ErrTooManyLeases) {
			t.Errorf("one more for a second, when the extra capacity is used up: %v, want ErrTooManyLeases", err)
		}
	})
}

// A renewal is acknowledged only after the leader has confirmed its leadership.
func TestRenewalNeedsProof(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
		cutOff := errors.New("cut off")
		leader.mu.Lock()
		leader.proof = cutOff
		leader.mu.Unlock()
		for _, q := range []Request{{Op: Renew, ID: l.ID}, {Op: TimeToLive, ID: l.ID}, {Op: Renew, ID: 1}, {Op: List}} {
			if _, err := leader.Do(t.Context(), q); !errors.Is(err, cutOff) {
				t.Errorf("request %d about lease %d: %v, want %v", q.Op, q.ID, err, cutOff)
			}
		}
		leader.stop()
	})
}

// A leader decides to expire a lease. Before its write reaches the log, the next leader
// acknowledges a renewal. The delayed write then has no effect.
func TestLateEndHasNoEffect(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		old := c.lead()
		old.inFlight = true
		l := old.do(t, Request{Op: Grant, TTL: 10 * time.Second})
		require.NoError(t, c.put("k", l.ID))

		late := make(chan struct{})
		old.beforeWrites(func() { <-late })
		time.Sleep(11 * time.Second)
		if !c.has("k") {
			t.Fatal("the expiry was not delayed")
		}

		old.depose()
		next := c.lead()
		next.do(t, Request{Op: Renew, ID: l.ID})
		close(late)
		old.wait()
		if !c.has("k") {
			t.Error("the lease has ended after its renewal was confirmed")
		}

		time.Sleep(11 * time.Second)
		if c.has("k") {
			t.Error("the lease has not ended")
		}
		next.stop()
	})
}

// A client writes after the leader has listed a lease's keys, and before it deletes them.
func TestWriteDuringExpiry(t *testing.T) {
	for _, test := range []struct {
		key   string
		write func(c *cluster, id uint64) error
		stays bool
	}{
		{"attached", func(c *cluster, id uint64) error { return c.put("attached", id) }, false},
		{"overwritten", func(c *cluster, _ uint64) error {
			_, err := c.write(command.Write{Ops: []command.Op{{Key: keyspace.Users.Name([]byte("overwritten"))}}})
			return err
		}, true},
	} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			defer leader.stop()
			l := leader.do(t, Request{Op: Grant, TTL: 10 * time.Second})
			require.NoError(t, c.put("overwritten", l.ID))
			written := make(chan struct{})
			leader.beforeWrites(func() { <-written })
			time.Sleep(11 * time.Second)
			err := test.write(c, l.ID)
			close(written)
			require.NoError(t, err)
			time.Sleep(time.Minute)
			if got := c.has(test.key); got != test.stays {
				t.Errorf("the %s key exists: got %v, want %v", test.key, got, test.stays)
			}
		})
	}
}

// A Revoke request is abandoned, and the holder renews the lease. The revocation's writes that are
// still in flight have no effect.
func TestGivenUpEnd(t *testing.T) {
	for _, keys := range []int{1, 2 * maxDeleteKeys} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
			for i := range keys {
				require.NoError(t, c.put(fmt.Sprint("k", i), l.ID))
			}

			ctx, leave := context.WithCancel(t.Context())
			leader.beforeWrites(leave)
			if _, err := leader.Do(ctx, Request{Op: Revoke, ID: l.ID}); err == nil {
				t.Error("the revocation was not abandoned")
			}

			leader.beforeWrites(func() {})
			leader.do(t, Request{Op: Renew, ID: l.ID})
			if len(leader.late) == 0 {
				t.Fatal("the revocation left no write in flight")
			}

			for _, w := range leader.late {
				if _, err := c.write(w); !errors.Is(err, errs.ErrConflict) {
					t.Errorf("the late end of a lease with %d keys: %v, want ErrConflict", keys, err)
				}
			}

			leader.do(t, Request{Op: Renew, ID: l.ID})
			if !c.has("k0") {
				t.Error("the lease has lost a key")
			}
			leader.stop()
		})
	}
}

// An unrenewed lease expires despite frequent leader changes, because its remaining time is
// checkpointed. A renewal after a checkpoint is written to the log before it is acknowledged.
func TestLeaderChanges(t *testing.T) {
	for _, test := range []struct{ ttl, term time.Duration }{{7 * 24 * time.Hour, 24 * time.Hour}, {5 * time.Minute, 45 * time.Second}} {
		t.Run(test.ttl.String(), func(t *testing.T) { testLeaderChanges(t, test.ttl, test.term) })
	}
}

func testLeaderChanges(t *testing.T, ttl, term time.Duration) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		begun := time.Now()
		forgotten := leader.do(t, Request{Op: Grant, TTL: ttl})
		kept := leader.do(t, Request{Op: Grant, TTL: ttl})
		for name, l := range map[string]Lease{"forgotten": forgotten, "kept": kept} {
			require.NoError(t, c.put(name, l.ID))
		}

		for n := 1; n < 30; n++ {
			time.Sleep(term)
			if n%3 == 0 {
				leader.do(t, Request{Op: Renew, ID: kept.ID})
			}
			leader.stop()
			leader = c.lead()

			lived := time.Since(begun)
			if !c.has("kept") {
				t.Fatalf("the lease that is renewed has ended after %v", lived)
			}
			if there := c.has("forgotten"); lived < ttl && !there || lived > 2*ttl && there {
				t.Fatalf("after %v, the other one is there: %v", lived, there)
			}
		}
		leader.stop()
	})
}

// A lease with many keys is revoked in batches. After the first write, no key can be attached to
// it.
func TestManyKeys(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
		for i := range 3 * maxDeleteKeys {
			require.NoError(t, c.put(fmt.Sprint("k", i), l.ID))
		}
		if _, err := c.write(command.Write{Ops: []command.Op{{Key: keyspace.Users.Name([]byte("k7"))}}}); err != nil {
			t.Fatal(err)
		}

		parts := 0
		leader.beforeWrites(func() {
			if parts++; parts > 1 {
				if err := c.put("late", l.ID); !errors.Is(err, errs.ErrConflict) {
					t.Errorf("a write in part %d: %v, want ErrConflict", parts, err)
				}
				if _, err := leader.Do(t.Context(), Request{Op: Renew, ID: l.ID}); !errors.Is(err, errs.ErrLeaseEnded) {
					t.Errorf("renewed in part %d: %v, want ErrLeaseEnded", parts, err)
				}
			}
		})

		if _, err := leader.Do(t.Context(), Request{Op: Revoke, ID: l.ID}); err != nil {
			t.Fatal(err)
		}
		if parts < 3 {
			t.Errorf("the revocation took %d writes, want at least 3", parts)
		}

		left := 0
		for i := range 3 * maxDeleteKeys {
			if c.has(fmt.Sprint("k", i)) {
				left++
			}
		}
		if left != 1 || !c.has("k7") {
			t.Errorf("%d keys are left, want the one that another client has written", left)
		}

		if _, err := leader.Do(t.Context(), Request{Op: Renew, ID: l.ID}); !errors.Is(err, errs.ErrLeaseEnded) {
			t.Errorf("renewal after the revocation: %v, want ErrLeaseEnded", err)
		}
		leader.stop()
	})
}

// The revocation of a lease with many keys is abandoned halfway. The remaining keys are still
// deleted, whichever request for the lease comes next.
func TestInterruptedRevoke(t *testing.T) {
	for _, then := range []Op{0, Renew, TimeToLive} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			l := leader.do(t, Request{Op: Grant, TTL: 10 * time.Minute})
			for i := range 2 * maxDeleteKeys {
				require.NoError(t, c.put(fmt.Sprint("k", i), l.ID))
			}

			ctx, leave := context.WithCancel(t.Context())
			parts := 0
			leader.beforeWrites(func() {
				if parts++; parts == 2 {
					leave()
				}
			})
			if _, err := leader.Do(ctx, Request{Op: Revoke, ID: l.ID}); err == nil {
				t.Error("the revocation was not interrupted")
			}

			leader.beforeWrites(func() {})
			if then != 0 {
				if _, err := leader.Do(t.Context(), Request{Op: then, ID: l.ID}); !errors.Is(err, errs.ErrLeaseEnded) {
					t.Errorf("request %d: %v, want ErrLeaseEnded", then, err)
				}
			}

			time.Sleep(5 * time.Second)
			for i := range 2 * maxDeleteKeys {
				if c.has(fmt.Sprint("k", i)) {
					t.Fatalf("after request %d, key %d is still there", then, i)
				}
			}
			leader.stop()
		})
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(record{ttl: time.Minute, left: time.Second}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err != nil {
			return
		}
		if again, err := decodeRecord(r.encode()); err != nil || again != r {
			t.Errorf("%v, and then %v, %v", r, again, err)
		}
	})
}

// Nearly full disks accept only small batches of deletions. A lease with many keys still expires.
func TestExpiryOnNearlyFullDisks(t *testing.T) {
	testExpiryInSmallBatches(t, errs.WithCause(errs.ErrNotApplied, errs.ErrNoSpace))
}

func TestExpiryOfRowsWithManyIndexEntries(t *testing.T) {
	testExpiryInSmallBatches(t, errs.ErrTooLarge)
}

func testExpiryInSmallBatches(t *testing.T, refusal error) {
	for keys, maxOps := range map[int]int{maxDeleteKeys / 2: 100, 2 * maxDeleteKeys: 100, 41: 4} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			defer leader.stop()
			l := leader.do(t, Request{Op: Grant, TTL: time.Second})
			for i := range keys {
				require.NoError(t, c.put(fmt.Sprint("k", i), l.ID))
			}
			leader.mu.Lock()
			leader.maxOps, leader.refusal = maxOps, refusal
			leader.mu.Unlock()
			time.Sleep(time.Minute)
			for i := range keys {
				if c.has(fmt.Sprint("k", i)) {
					t.Fatalf("key %d of %d has not expired", i, keys)
				}
			}
		})
	}
}

// Neither the checkpoint nor the deletion waits for ever behind other background writes.
func TestExpiryWithCongestedBackground(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		leader.congested = true
		require.NoError(t, c.put("k", leader.do(t, Request{Op: Grant, TTL: time.Minute}).ID))
		time.Sleep(time.Minute + maxOverdue - time.Second)
		if got, want := leader.Overdue(), maxOverdue-time.Second; got != want {
			t.Errorf("overdue by %v, want %v", got, want)
		}
		time.Sleep(2 * time.Second)
		if c.has("k") {
			t.Error("the key of an overdue lease is present, want it deleted")
		}
	})
}

// A leader's takeover of the leases is delayed. It must not fence off the next leader.
func TestLateTakeoverHasNoEffect(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		old := c.lead()
		old.beforeWrites(old.depose)
		c.set(keyspace.Lease(1), record{ttl: time.Hour, left: time.Hour}.encode())
		old.wait()
		next := c.lead()
		defer next.stop()
		if _, err := c.write(old.late[0]); !errors.Is(err, errs.ErrConflict) {
			t.Errorf("got %v, want ErrConflict", err)
		}
	})
}

// A damaged record is not mistaken for an expired lease, or for a missing one.
func TestDamagedRecord(t *testing.T) {
	for _, test := range []struct {
		name       string
		key, value []byte
	}{
		{"truncated", keyspace.Lease(1), []byte{100}},
		{"TTL too long", keyspace.Lease(1), record{ttl: 2 * MaxTTL, left: 0}.encode()},
		{"key too long", append(keyspace.Lease(1), 0), record{ttl: time.Hour, left: 0}.encode()},
	} {
		bubble(t, func(t *testing.T, c *cluster) {
			c.set(keyspace.Lease(1), record{ttl: time.Hour, left: time.Hour}.encode())
			require.NoError(t, c.put("k", 1))
			c.set(test.key, test.value)
			leader := c.lead()
			defer leader.stop()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := leader.Do(ctx, Request{Op: Renew, ID: 1}); errors.Is(err, errs.ErrLeaseEnded) || !c.has("k") {
				t.Errorf("%s: the lease or its key is gone: %v", test.name, err)
			}
		})
	}
}
