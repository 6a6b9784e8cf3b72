package link_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// withHotKey returns options with which db rewrites the key "hot" before each of its changes is reconciled. The values count from 1.
func withHotKey(t *testing.T, db *skiff.DB, o link.Options) link.Options {
	var n atomic.Int64
	group := o.Group
	o.Group = func(key []byte) []byte {
		if string(key) == "hot" {
			time.Sleep(200 * time.Millisecond)
			put(t, db, "hot", fmt.Sprint(n.Add(1)))
		}
		if group == nil {
			return nil
		}
		return group(key)
	}
	return o
}

// A key that is rewritten without a pause is replicated meanwhile, in order and without conflicts.
func TestHotKeyIsReplicated(t *testing.T) {
	for _, isNew := range []bool{true, false} {
		t.Run(fmt.Sprint("new=", isNew), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				source := skifftest.New(t, 1)
				source.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
				a, b := source.Client(), skifftest.New(t, 1).Client()
				if !isNew {
					put(t, a, "hot", "0")
				}
				clustertest.NoErr(t, link.Sync(t.Context(), a, b, link.Options{}))
				var running sync.WaitGroup
				defer running.Wait()
				running.Go(func() { runFor(t, 10*time.Second, a, b, link.Options{Resolve: noConflicts(t)}) })
				received := 0
				for written := 1; written <= 200; written++ {
					put(t, a, "hot", fmt.Sprint(written))
					n, _ := strconv.Atoi(contentOf(t, b)["hot"]) // 0 if it is missing
					if n < received || n < written-100 {
						t.Fatalf("after write %d, b has %d, and had %d", written, n, received)
					}
					received = n
				}
				running.Wait()
				wantContent(t, []*skiff.DB{a, b}, map[string]string{"hot": "200"})
			})
		})
	}
}

func noConflicts(t *testing.T) link.Resolver {
	return func(ctx context.Context, c link.Conflict) (link.Version, error) {
		t.Errorf("conflict on %q", c.Key)
		return link.Latest(ctx, c)
	}
}

// In a ring, a and b create a key, and b keeps rewriting it. c does not count as having deleted it, even if it never received it.
func TestHotNewKeyInARing(t *testing.T) {
	testmode.OnlyFull(t)
	for name, group := range map[string]func([]byte) []byte{"key": nil, "group": byFirstByte} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				a, b, c := dbs[0], dbs[1], dbs[2]
				o := link.Options{Resolve: link.Greatest, Group: group}
				syncRing := func() {
					for i := range 6 {
						clustertest.NoErr(t, link.Sync(ctx, dbs[i%3], dbs[(i+1)%3], o))
					}
				}
				syncRing()
				put(t, b, "hot", "0")
				put(t, a, "hot", "greatest")
				hot := withHotKey(t, b, o)
				runFor(t, 3*time.Second, a, b, hot)
				runFor(t, 30*time.Second, b, c, hot) // until b has passed on its knowledge
				clustertest.NoErr(t, link.Sync(ctx, a, c, o))
				syncRing()
				wantContent(t, dbs, map[string]string{"hot": "greatest"})
			})
		})
	}
}

// A group that stays postponed does not keep the tombstones of other keys.
func TestTombstonesExpireBesideAHotGroup(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		var left atomic.Int64
		o := link.Options{Group: byFirstByte, OnProgress: func(s link.Status) { left.Store(s.A.Deletions + s.B.Deletions) }}
		put(t, a, "k", "v")
		clustertest.NoErr(t, link.Sync(ctx, a, b, o))
		put(t, a, "hot", "0")
		clustertest.NoErr(t, a.Delete([]byte("k"), nil))
		runFor(t, 190*time.Second, a, b, withHotKey(t, a, o))
		if left.Load() != 0 {
			t.Errorf("%d tombstones are left", left.Load())
		}
	})
}

// A hot key does not block a comparison of all keys, whichever cluster has it.
func TestComparisonWithAHotKey(t *testing.T) {
	for _, hot := range []int{0, 1} {
		t.Run(fmt.Sprint("cluster=", hot), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				both := []*skifftest.Cluster{skifftest.New(t, 1), skifftest.New(t, 1)}
				both[hot].SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
				dbs := []*skiff.DB{both[0].Client(), both[1].Client()}
				put(t, dbs[hot], "hot", "0")
				put(t, dbs[1-hot], "cold", "v")
				syncing, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				var writer sync.WaitGroup
				writer.Go(func() {
					for i := 1; syncing.Err() == nil; i++ {
						put(t, dbs[hot], "hot", fmt.Sprint(i))
					}
				})
				err := link.Sync(syncing, dbs[0], dbs[1], link.Options{Accept: true, Resolve: noConflicts(t)})
				cancel()
				writer.Wait()
				clustertest.NoErr(t, err)
				if x, y := contentOf(t, dbs[0]), contentOf(t, dbs[1]); len(x) != 2 || len(y) != 2 {
					t.Errorf("the clusters have %q and %q", x, y)
				}
			})
		})
	}
}

// A comparison resolves the conflict of a hot key once, when the key can be replaced.
func TestComparisonWithAHotConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := skifftest.New(t, 1)
		source.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		a, b := source.Client(), skifftest.New(t, 1).Client()
		put(t, b, "hot", "earlier")
		put(t, a, "hot", "0")
		var writer sync.WaitGroup
		writer.Go(func() {
			for i := range 201 {
				put(t, a, "hot", fmt.Sprint(i))
			}
		})
		var conflicts atomic.Int64
		err := link.Sync(t.Context(), a, b, link.Options{Accept: true, Resolve: func(ctx context.Context, c link.Conflict) (link.Version, error) {
			conflicts.Add(1)
			return link.Latest(ctx, c)
		}})
		writer.Wait()
		clustertest.NoErr(t, err)
		wantContent(t, []*skiff.DB{a, b}, map[string]string{"hot": "200"})
		if conflicts.Load() != 1 {
			t.Errorf("the resolver was called %d times", conflicts.Load())
		}
	})
}

// A group that is deleted while it is postponed leaves no record.
func TestShortLivedGroupLeavesNoRecord(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		clustertest.NoErr(t, link.Sync(ctx, a, b, link.Options{}))
		put(t, a, "k", "1")
		var calls atomic.Int64
		runFor(t, 10*time.Second, a, b, link.Options{Group: func(key []byte) []byte {
			switch calls.Add(1) {
			case 1:
				put(t, a, "k", "2")
			case 2:
				clustertest.NoErr(t, a.Delete(key, nil))
			}
			return key
		}})
		for key := range contentOf(t, b.Extension("link")) {
			if strings.HasPrefix(key, "record/") {
				t.Errorf("b has %q", key)
			}
		}
	})
}
