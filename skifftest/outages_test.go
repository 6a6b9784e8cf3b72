package skifftest_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// forEachHandle runs a test in a bubble, with each kind of handle that a service can have.
func forEachHandle(t *testing.T, test func(*testing.T, *skifftest.Cluster, *skiff.DB)) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tc := range []struct {
		name     string
		nodes    int
		embedded bool
	}{
		{name: "client of one node", nodes: 1},
		{name: "client of three nodes", nodes: 3},
		{name: "embedded", nodes: 3, embedded: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, tc.nodes)
				if tc.embedded {
					test(t, c, c.DB(tc.nodes-1))
					return
				}

				db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{
					Transport: c.Transport("service"),
				})
				require.NoError(t, err)
				defer db.Close()
				test(t, c, db)
			})
		})
	}
}

// Outages finds the moment of a write, although the service writes only every five seconds.
func TestOutagesLoseRepliesOfAppliedWrites(t *testing.T) {
	forEachHandle(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var unknown [][]byte
		var writing sync.WaitGroup
		writing.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Append(nil, n)
				if err := db.Put(key, nil, nil); errors.Is(err, skiff.ErrUnknownOutcome) {
					unknown = append(unknown, key)
				}
				time.Sleep(5 * time.Second)
			}
		})

		c.Outages(10 * time.Second) // the default RequestTimeout
		stop()
		writing.Wait()

		for _, key := range unknown {
			if _, err := db.Get(key, nil); err == nil {
				return
			}
		}
		t.Errorf("none of the %d writes with an unknown outcome was applied", len(unknown))
	})
}

// A holder loses its lock, even if it never writes.
func TestOutagesExpireLocks(t *testing.T) {
	forEachHandle(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		const ttl = 5 * time.Second
		l, err := lock.Take(t.Context(), db, "job", lock.Options{TTL: ttl})
		require.NoError(t, err)
		defer l.Close(t.Context())

		c.Outages(ttl)
		if _, err := db.WriteIf(t.Context(), new(leveldb.Batch), l.Condition()); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("a write under the lock has returned %v, want ErrConflict", err)
		}
	})
}

func TestExampleOfOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	testTicketsUnderFaults(t)
}
