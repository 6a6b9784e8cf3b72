package life_test

import (
	"context"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// Programs write a type's maximum for "never" or "no limit". It must not overflow.
const never = time.Duration(math.MaxInt64)

// durationFields returns the index paths of the durations in a struct and its nested structs, by
// field name.
func durationFields(options reflect.Type) map[string][]int {
	fields := map[string][]int{}
	for field := range options.Fields() {
		if field.Type == reflect.TypeFor[time.Duration]() {
			fields[field.Name] = field.Index
		}
		if field.Type.Kind() == reflect.Struct {
			for name, index := range durationFields(field.Type) {
				fields[name] = append([]int{field.Index[0]}, index...)
			}
		}
	}
	return fields
}

func setToNever[Options any](o *Options, field []int) {
	reflect.ValueOf(o).Elem().FieldByIndex(field).SetInt(int64(never))
}

// wantWorking makes a write, a read, a transaction, a scan and a watch.
func wantWorking(t *testing.T, ctx context.Context, db *skiff.DB, options ...skiff.WatchOption) {
	t.Helper()
	clustertest.MustPut(t, db, "k", "v")
	clustertest.WantValue(t, db, "k", "v")
	clustertest.WantValue(t, db.WithContext(ctx), "k", "v")
	require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error { return tx.Delete([]byte("k")) }))
	clustertest.WantPairs(t, db, nil)
	for commit, err := range db.Watch(ctx, nil, options...) {
		require.NoError(t, err)
		if len(commit.Changes) > 0 {
			break
		}
		time.Sleep(time.Second) // the watch is idle
		clustertest.MustPut(t, db, "k", "watched")
	}
}

func TestNodeOptionsOfNever(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, field := range durationFields(reflect.TypeFor[skiff.Options]()) {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 3, func(o *skiff.Options) {
					o.InMemory = true
					o.Placement.Voters = 3
					setToNever(o, field)
				})
				if name == "HeartbeatTimeout" || name == "LeaderLease" {
					_, err := skiff.New(c.Addrs[0], c.Options)
					clustertest.WantOptionError(t, err, name)
					return
				}

				c.StartAll()
				c.WaitReady()
				for _, db := range clustertest.Handles(c) {
					wantWorking(t, clustertest.Context(t), db)
				}

				client := clustertest.Dial(c)
				c.Stop(c.WaitLeader())
				wantWorking(t, clustertest.Context(t), c.Node(c.WaitLeader()).DB())
				wantWorking(t, clustertest.Context(t), client)
			})
		})
	}
}

func TestDialOptionsOfNever(t *testing.T) {
	t.Parallel()
	for name, field := range durationFields(reflect.TypeFor[skiff.DialOptions]()) {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, clustertest.InMemory)
				o := clustertest.ClientOptions(c)
				setToNever(&o, field)
				db, err := skiff.Dial(clustertest.Context(t), c.Addrs, o)
				require.NoError(t, err)
				defer db.Close()
				wantWorking(t, clustertest.Context(t), db)

				for i := range c.Addrs {
					c.StopAbruptly(i)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if _, err := db.WithContext(ctx).Get([]byte("k"), nil); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("without nodes: got %v, want retries until the timeout", err)
				}
			})
		})
	}
}

func TestAddOnOptionsOfNever(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := clustertest.Context(t)
		source, other, target := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		clustertest.MustPut(t, source, "k", "v")

		once := mirror.Options{Once: true, Every: never}
		require.NoError(t, mirror.Run(ctx, source, mirror.Cluster(target), once))
		time.Sleep(time.Minute)
		if err := mirror.Run(ctx, other, mirror.Cluster(target), once); !errors.Is(err, mirror.ErrOverlap) {
			t.Errorf("a mirror into a range that is reserved for ever: got %v, want ErrOverlap", err)
		}

		require.NoError(t, link.Sync(ctx, source, other, link.Options{KeepDeletions: never}))
		clustertest.WantValue(t, other, "k", "v")

		_, err := lock.Try(ctx, source, "job", lock.Options{TTL: never})
		clustertest.WantOptionError(t, err, "ttl")
	})
}

func TestArgumentsOfNever(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for _, timeout := range []time.Duration{40 * 365 * 24 * time.Hour, 100 * 365 * 24 * time.Hour, never} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			hung := time.AfterFunc(time.Minute, cancel)
			wantWorking(t, ctx, db, skiff.ProgressEvery(never))
			hung.Stop()
			cancel()
		}

		ctx := clustertest.Context(t)
		for range 2 { // the second one decodes the entry of the first
			unlimitedLock, err := lock.Try(ctx, db, "unlimited", lock.Options{Places: math.MaxInt})
			require.NoError(t, err)
			defer unlimitedLock.Close(ctx)
		}
		_, err := db.NewLease(ctx, never)
		clustertest.WantOptionError(t, err, "ttl")

		weakened := c.WaitLeader()
		require.NoError(t, db.Cluster().Weaken(ctx, c.Addrs[weakened], never))
		if c.WaitLeader() == weakened {
			t.Error("the weakened node still leads")
		}
	})
}
