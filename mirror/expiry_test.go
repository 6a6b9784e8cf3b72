package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// expiriesOf returns the expiry of each key.
func (p *pair) expiriesOf(db *skiff.DB) map[string]skiff.Expiry {
	p.t.Helper()
	s, err := db.GetSnapshot()
	require.NoError(p.t, err)
	defer s.Release()

	expiries := map[string]skiff.Expiry{}
	for c, err := range s.ScanVersioned(p.ctx, nil) {
		require.NoError(p.t, err)
		expiries[string(c.Key)] = c.Expiry
	}
	return expiries
}

func (p *pair) wantSameExpiries() {
	p.t.Helper()
	if got, want := p.expiriesOf(p.target), p.expiriesOf(p.source); !maps.Equal(got, want) {
		p.t.Fatalf("the copy has %v, want %v", got, want)
	}
}

func (p *pair) wantPromotion(target mirror.Target, o mirror.PromoteOptions, want mirror.Promotion) {
	p.t.Helper()
	if got, err := mirror.PromoteWith(p.ctx, target, nil, o); err != nil || got != want {
		p.t.Fatalf("promote: got %+v, %v, want %+v", got, err, want)
	}
}

// leased returns a handle of the source whose keys last for the whole test.
func (p *pair) leased() *skiff.DB {
	lease, err := p.source.Leases().Grant(p.ctx, 24*time.Hour)
	require.NoError(p.t, err)
	return p.source.Leases().DB(lease.ID)
}

// putEachKind writes a key with each kind of expiry to the source.
func (p *pair) putEachKind() {
	p.put(p.source, "permanent", "v")
	p.put(p.source.WithTTL(time.Minute), "short", "v")
	p.put(p.source.WithTTL(10*time.Minute), "long", "v")
	p.put(p.source.KeepTTL(), "long", "kept")
	p.put(p.leased(), "leased", "v")

	b := new(leveldb.Batch) // only version 0.19.0 writes such keys
	b.Put([]byte("unknown"), []byte("v"))
	suspendedTTLs := hook.Get[hook.SuspendedTTLs[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]]()
	_, err := suspendedTTLs.Write(p.source, p.ctx, b, map[string]skiff.Expiry{"unknown": skiff.ExpiryUnknown})
	require.NoError(p.t, err)
}

// onEachPath runs a test for the ways in which a key reaches a copy. catchUp runs the mirror.
func onEachPath(t *testing.T, test func(p *pair, catchUp func(mirror.Target))) {
	t.Parallel()
	sameValue := func(_, value []byte) []byte { return value }
	for name, o := range map[string]mirror.Options{
		"following":            {},
		"comparing":            {Compare: true},
		"following and mapped": {MapValue: sameValue},
		"comparing and mapped": {Compare: true, MapKey: bytes.Clone},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				o.Once, o.MaxDeleted = true, 1
				test(p, func(target mirror.Target) { require.NoError(p.t, mirror.Run(p.ctx, p.source, target, o)) })
			})
		})
	}
}

// memoryLevelDB returns a goleveldb that is closed with the test.
func (p *pair) memoryLevelDB() *leveldb.DB {
	db, err := leveldb.Open(storage.NewMemStorage(), nil)
	require.NoError(p.t, err)
	p.t.Cleanup(func() {
		require.NoError(p.t, db.Close())
		time.Sleep(2 * time.Second) // a goleveldb goroutine exits a second after Close
	})
	return db
}

func TestPromotedKeysExpire(t *testing.T) {
	testmode.OnlyFull(t)
	onEachPath(t, func(p *pair, catchUp func(mirror.Target)) {
		target := mirror.Cluster(p.target)
		catchUp(target)
		p.putEachKind()
		catchUp(target)
		p.wantSameExpiries()

		time.Sleep(5 * time.Minute) // only the source ends a key of a copy
		p.wantTarget(map[string]string{"permanent": "v", "short": "v", "long": "kept", "leased": "v", "unknown": "v"})

		p.wantPromotion(target, mirror.PromoteOptions{}, mirror.Promotion{Expiring: 1, Deleted: 2, Permanent: 1})
		p.wantTarget(map[string]string{"permanent": "v", "long": "kept", "unknown": "v"})
		time.Sleep(5*time.Minute - 5*time.Second)
		p.wantTarget(map[string]string{"permanent": "v", "long": "kept", "unknown": "v"})

		time.Sleep(time.Minute)
		want := map[string]skiff.Expiry{"permanent": skiff.ExpiryNone, "unknown": skiff.ExpiryNone}
		if got := p.expiriesOf(p.target); !maps.Equal(got, want) {
			p.t.Errorf("the promoted copy has %v, want %v", got, want)
		}
	})
}

func TestPromoteAsPermanent(t *testing.T) {
	testmode.OnlyFull(t)
	onEachPath(t, func(p *pair, catchUp func(mirror.Target)) {
		local := p.memoryLevelDB()
		target := mirror.LevelDB(local)
		catchUp(target)
		p.putEachKind()
		catchUp(target)

		if err := mirror.Promote(p.ctx, target, nil, false); !errors.Is(err, mirror.ErrDeadlines) {
			p.t.Fatalf("got %v, want ErrDeadlines", err)
		}
		p.wantPromotion(target, mirror.PromoteOptions{Permanent: true}, mirror.Promotion{Deleted: 1, Permanent: 3})

		want := map[string]string{"permanent": "v", "short": "v", "long": "kept", "unknown": "v"}
		if got := pairsOf(p.t, local.NewIterator(nil, nil)); !maps.Equal(got, want) {
			p.t.Errorf("the goleveldb has %q, want %q", got, want)
		}
	})
}

// Only the TTLs change, and the values stay the same.
func TestChangeOfTTLAlone(t *testing.T) {
	testmode.OnlyFull(t)
	onEachPath(t, func(p *pair, catchUp func(mirror.Target)) {
		targets := []mirror.Target{mirror.Cluster(p.target), mirror.LevelDB(p.memoryLevelDB())}
		p.put(p.source.WithTTL(time.Minute), "confirmed", "v")
		p.put(p.source, "ending", "v")
		for _, target := range targets {
			catchUp(target)
		}

		p.put(p.source, "confirmed", "v")
		p.put(p.leased(), "ending", "v")
		for _, target := range targets {
			catchUp(target)
			p.wantPromotion(target, mirror.PromoteOptions{}, mirror.Promotion{Deleted: 1})
		}
		time.Sleep(2 * time.Minute)
		p.wantTarget(map[string]string{"confirmed": "v"})
	})
}

func TestVerifyComparesExpiries(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "k", "v")
		require.NoError(p.t, p.once(mirror.Options{}))
		p.promote("")
		p.put(p.target.WithTTL(time.Hour), "k", "v")

		r, err := mirror.Verify(p.ctx, p.source, mirror.Cluster(p.target), mirror.Options{})
		if err != nil || r.Wrong != 1 {
			p.t.Errorf("got %+v, %v, want one wrong key", r, err)
		}
	})
}

// A write through KeepTTL does not name the deadline, and the copy has never had the key.
func TestKeptTTLOfAFilteredKey(t *testing.T) {
	run(t, 1, func(p *pair) {
		local := mirror.LevelDB(p.memoryLevelDB())
		o := mirror.Options{Once: true, MapValue: func(_, value []byte) []byte {
			if string(value) == "hidden" {
				return nil
			}
			return value
		}}

		for _, write := range []func(){
			func() { p.put(p.source.WithTTL(time.Minute), "k", "hidden") },
			func() { p.put(p.source.KeepTTL(), "k", "shown") },
		} {
			write()
			require.NoError(p.t, p.once(o))
			require.NoError(p.t, mirror.Run(p.ctx, p.source, local, o))
		}

		p.wantSameExpiries()
		p.wantPromotion(local, mirror.PromoteOptions{Permanent: true}, mirror.Promotion{Permanent: 1})
	})
}

// The old source has its own lease for a key, which ends while it is a copy.
func TestFailbackKeepsDeadlines(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source.WithTTL(time.Minute), "session", "v")
		require.NoError(p.t, p.once(mirror.Options{}))
		p.promote("")

		p.source, p.target = p.target, p.source
		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Replace}))
		time.Sleep(2 * time.Minute)
		p.promote("")
		p.wantTarget(map[string]string{})
	})
}

func TestCopyOfACopyKeepsDeadlines(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.putEachKind()
		require.NoError(p.t, p.once(mirror.Options{}))

		p.source, p.target = p.target, skifftest.New(p.t, 1).Client()
		require.NoError(p.t, p.once(mirror.Options{}))
		p.wantSameExpiries()
	})
}

// A promotion fails after its first part. Clients write meanwhile, and the next promotion finishes.
func TestInterruptedPromotion(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		target := mirror.Cluster(p.target)
		for i := range 3 {
			p.put(p.source.WithTTL(10*time.Minute), fmt.Sprint(i), string(payload.Incompressible(1<<20)))
		}
		p.put(p.source.WithTTL(10*time.Minute), "confirmed", "v", "kept", "v")
		p.put(p.leased(), "lock", "old", "stale lock", "v")
		require.NoError(p.t, p.once(mirror.Options{}))
		wantTrouble := func(want error) {
			if all, err := mirror.Statuses(p.ctx, target); err != nil || !errors.Is(all[0].Trouble, want) {
				p.t.Fatalf("got the status %+v, %v, want the trouble %v", all, err, want)
			}
		}

		ctx, interrupt := context.WithCancel(p.ctx)
		defer interrupt()
		_, err := mirror.PromoteWith(ctx, target, nil, mirror.PromoteOptions{OnProgress: interrupt})
		if !errors.Is(err, mirror.ErrUnfinished) {
			p.t.Fatalf("got %v, want ErrUnfinished", err)
		}
		wantTrouble(mirror.ErrUnfinished)

		p.source = p.target
		p.put(p.leased(), "lock", "new")
		p.put(p.target, "confirmed", "v")
		p.put(p.target.KeepTTL(), "kept", "changed")
		p.promote("")
		wantTrouble(nil)

		time.Sleep(12 * time.Minute)
		p.wantTarget(map[string]string{"confirmed": "v", "lock": "new"})
	})
}

// The largest batch with a TTL fits into a target with the same limits, and so does its release.
func TestLargestBatchWithTTL(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		small := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxKeySize, o.MaxValueSize, o.MaxBatchSize = 1<<10, 1<<10, 64<<10
		})
		p.source, p.target = skifftest.New(p.t, 1, small).Client(), skifftest.New(p.t, 1, small).Client()
		require.NoError(p.t, p.once(mirror.Options{}))

		for size, err := 1500, error(nil); err == nil; size += 20 {
			b := new(leveldb.Batch)
			for i := range size {
				b.Put(fmt.Append(nil, i), nil)
			}
			if err = p.source.WithTTL(time.Minute).Write(b, nil); size == 1500 {
				require.NoError(p.t, err)
			}
		}
		require.NoError(p.t, p.once(mirror.Options{}))
		p.wantSameExpiries()

		p.promote("")
		time.Sleep(2 * time.Minute)
		p.wantTarget(map[string]string{})
	})
}

// A mirror of 0.19.0 has copied keys without their TTLs, and has left a record without the new fields.
// The next run adds the TTLs. It neither makes the copy incomplete, nor stops at the target's own keys.
func TestCopyFromBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]mirror.Options{"plain": {}, "mapped": {MapKey: bytes.Clone}} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.put(p.target, "own", "v")
				p.put(p.source.WithTTL(time.Minute), "old", "v", "kept", "v")
				require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Merge}))
				p.forgetExpiries("old", "v")
				p.forgetExpiries("kept", "v")

				p.put(p.source.KeepTTL(), "kept", "changed")
				p.put(p.source.WithTTL(time.Minute), "new", "v")
				o.OnProgress = func(s mirror.Status) {
					if s.Copying {
						p.t.Error("the copy is incomplete")
					}
				}
				require.NoError(p.t, p.once(o))

				p.wantTarget(map[string]string{"own": "v", "old": "v", "kept": "changed", "new": "v"})
				p.wantPromotion(mirror.Cluster(p.target), mirror.PromoteOptions{}, mirror.Promotion{Expiring: 3})
			})
		})
	}
}

// The copy is promoted before this version has run its mirror.
func TestPromotionOfACopyFromBeforeTheUpgrade(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source.WithTTL(time.Minute), "old", "v")
		require.NoError(p.t, p.once(mirror.Options{}))
		p.forgetExpiries("old", "v")

		p.wantPromotion(mirror.Cluster(p.target), mirror.PromoteOptions{}, mirror.Promotion{Unmarked: true})
		time.Sleep(2 * time.Minute)
		p.wantTarget(map[string]string{"old": "v"})
	})
}

// forgetExpiries writes a pair to the copy as a mirror of 0.19.0 does.
func (p *pair) forgetExpiries(key, value string) {
	records := p.target.Extension("mirror")
	record, err := records.Get(nil, nil)
	require.NoError(p.t, err)
	require.NoError(p.t, records.Put(nil, bytes.Replace(record, []byte(`"Expiries":"some",`), nil, 1), nil))

	owner, err := p.target.Owners().Get(nil, nil)
	require.NoError(p.t, err)
	p.put(p.target.While(p.target.Owners().Also(nil, skiff.IfValue(nil, owner))), key, value)
}

// A restored source lacks the write that has made a key permanent.
func TestMirrorKeepsAChangeOfTTLThatTheSourceLacks(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "reservation", "v")
		require.NoError(p.t, p.once(mirror.Options{}))

		p.source = skifftest.New(p.t, 1).Client()
		p.put(p.source.WithTTL(time.Hour), "reservation", "v")
		p.wantStop(p.once(mirror.Options{}), "reservation", "v")
	})
}
