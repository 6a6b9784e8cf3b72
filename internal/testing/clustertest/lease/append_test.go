package lease_test

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// appendAndClose appends a key under a new lease, revokes the lease, and returns how many log
// entries that took.
func appendAndClose(t *testing.T, db *skiff.DB) uint64 {
	t.Helper()
	ctx := clustertest.Context(t)
	before, err := db.PutIfAbsent(ctx, []byte("app/before"), nil)
	require.NoError(t, err)
	l, key, err := db.AppendLeased(ctx, time.Minute, []byte("app/"), []byte("v"))
	require.NoError(t, err)
	if value, err := db.Get(key, nil); !bytes.HasPrefix(key, []byte("app/")) || string(value) != "v" || err != nil {
		t.Errorf("key %q has %q, %v, want a key below app/ with \"v\"", key, value, err)
	}
	require.NoError(t, l.Close(ctx))
	clustertest.WantPairs(t, db, util.BytesPrefix([]byte("app/")), "app/before=")
	require.NoError(t, db.Delete([]byte("app/before"), nil))
	after, err := db.PutIfAbsent(ctx, []byte("app/after"), nil)
	require.NoError(t, err)
	require.NoError(t, db.Delete([]byte("app/after"), nil))
	return after - before - 2
}

func TestAppendLeasedTakesOneWrite(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		appendAndClose(t, db) // warm-up: the first lease makes the leader start managing leases
		if entries := appendAndClose(t, db); entries != 2 {
			t.Errorf("a key with a lease takes %d log entries, want 2", entries)
		}
	})
}

// With access control, AppendLeased by a caller that is not an admin appends the key in a separate
// write.
func TestAppendLeasedWithAccessControl(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		mine := clustertest.Prefixes("app/")
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{"app": {Read: mine, Write: mine}, "reader": {Read: mine}})
		app := c.As(a, "app")
		appendAndClose(t, app)
		if entries := appendAndClose(t, app); entries != 3 {
			t.Errorf("it takes %d log entries, want 3", entries)
		}
		if _, _, err := app.AppendLeased(t.Context(), time.Minute, []byte("other/"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a key of others: got %v, want ErrDenied", err)
		}
	})
}

// A node enforces the write limits itself, and does not rely on clients to do so.
func TestAppendLeasedChecksWrites(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		change func(*lease.Request)
		want   error
	}{
		"a large value":            {func(q *lease.Request) { q.Value = make([]byte, 9<<20) }, skiff.ErrTooLarge},
		"a long key":               {func(q *lease.Request) { q.Name = append(q.Name, make([]byte, 1<<20)...) }, skiff.ErrTooLarge},
		"no id":                    {func(q *lease.Request) { q.ID = 0 }, skiff.ErrNotApplied},
		"a key of a later version": {func(q *lease.Request) { q.Name[0] = 0xff }, skiff.ErrNotApplied},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			change := func(q *lease.Request) {
				if len(q.Name) > 0 {
					test.change(q)
				}
			}
			changingLeases(t, change, func(t *testing.T, db *skiff.DB) {
				l, _, err := db.AppendLeased(t.Context(), time.Minute, []byte("app/"), nil)
				if !errors.Is(err, test.want) {
					t.Errorf("%v, want %v", err, test.want)
				}
				if err == nil {
					require.NoError(t, l.Close(t.Context()))
				}
			})
		})
	}
}

// changingLeases runs a test with a client of a single node. change modifies each lease request
// before the node serves it.
func changingLeases(t *testing.T, change func(*lease.Request), test func(*testing.T, *skiff.DB)) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Inspect(t, 1, func(_ int, s *clustertest.Start) {
			s.Context = clustertest.WithClientHandler(s.Context, func(serve wire.Handler) wire.Handler {
				return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
					if method == protocol.MethodLease {
						payload = changed(ctx, t, payload, change)
					}
					return serve(ctx, method, payload)
				}
			})
		})
		db, err := skiff.Dial(c.Ctx, c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client")})
		require.NoError(t, err)
		defer db.Close()
		test(t, db)
	})
}

func changed(ctx context.Context, t *testing.T, payload []byte, change func(*lease.Request)) []byte {
	_, cancel, payload, err := protocol.CutDeadline(ctx, payload)
	require.NoError(t, err)
	defer cancel()
	var q lease.Request
	require.NoError(t, msgpackutil.Unmarshal(payload, &q))
	change(&q)
	return protocol.WithDeadline(ctx, clustertest.Marshal(q))
}

// A request whose reply was lost is retried, possibly while the first attempt is still running.
// Only one key is appended.
func TestRepeatedAppendLeased(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Inspect(t, 3, nil)
		c.Put(0, "v")
		q := lease.Request{Op: lease.Grant, ID: lease.NewID(), TTL: time.Minute, Name: []byte("\x01app/"), Value: []byte("v")}

		var asking sync.WaitGroup
		keys := make(chan string, 30)
		for i := range cap(keys) {
			asking.Go(func() {
				reply, err := c.Nodes[i%3].Replica.Lease(c.Ctx, q)
				if err != nil || reply.Lease.ID != q.ID {
					t.Errorf("got %+v, %v, want the lease %v", reply, err, q.ID)
				}
				keys <- string(reply.Lease.Key)
			})
		}

		asking.Wait()
		first := <-keys
		for len(keys) > 0 {
			if another := <-keys; another != first || first == "" {
				t.Errorf("got the keys %q and %q, want the same key, not empty", first, another)
			}
		}

		stored := clustertest.KeysOf(t, c.Nodes[0].DB(), util.BytesPrefix([]byte("app/")))
		if len(stored) != 1 {
			t.Errorf("got the stored keys %q, want one", stored)
		}
	})
}

// If the caller's context expires during AppendLeased, neither the key nor the lease is left behind
// until the TTL expires.
func TestAbandonedAppendLeased(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		db := clustertest.Dial(c)
		appendAndClose(t, db)
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
		for delay := range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(delay)*500*time.Microsecond)
			l, _, err := db.AppendLeased(ctx, time.Hour, []byte("app/"), nil)
			cancel()
			if err == nil {
				require.NoError(t, l.Close(t.Context()))
			}
		}
		time.Sleep(10 * time.Second)
		clustertest.WantPairs(t, db, nil)
		for l, err := range db.Leases().All(t.Context()) {
			t.Errorf("lease %+v is left, %v", l, err)
		}
	})
}
