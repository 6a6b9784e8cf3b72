package client_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func TestStopWaitsForRecentViews(t *testing.T) {
	for name, test := range map[string]struct{ age, releaseAfter, wantWait time.Duration }{
		"released":  {releaseAfter: time.Second, wantWait: time.Second},
		"kept open": {wantWait: 3 * time.Second},
		"old":       {age: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 1)
				snapshot, err := c.Client().GetSnapshot()
				require.NoError(t, err)
				defer snapshot.Release()
				time.Sleep(test.age)

				if test.releaseAfter > 0 {
					time.AfterFunc(test.releaseAfter, func() {
						defer snapshot.Release()
						if _, err := snapshot.Has(nil, nil); err != nil {
							t.Error(err)
						}
					})
				}

				begun := time.Now()
				c.Stop(0)
				if took := time.Since(begun); took.Round(time.Second) != test.wantWait {
					t.Errorf("Stop took %v, want %v", took, test.wantWait)
				}
			})
		})
	}
}

func TestStoppingNodeServesClientsWithoutAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		snapshot, err := c.Client().GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(func() { c.Stop(0) })
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		require.NoError(t, c.Client().Update(ctx, func(tx *skiff.Tx) error { return tx.Put([]byte("k"), nil) }))
	})
}

func TestViewsDoNotDelayAStopWithAShortDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		snapshot, err := c.Client().GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		begun := time.Now()
		require.NoError(t, c.Node(0).Stop(ctx))
		if took := time.Since(begun); took > 100*time.Millisecond {
			t.Errorf("Stop took %v, want no wait", took)
		}
	})
}

// Four callers keep scanning, each time for 200 ms, while each node restarts twice.
func TestRollingRestartFailsNoScan(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		const rows = 20
		for i := range rows { // several pages
			require.NoError(t, c.Client().Put([]byte{byte(i)}, payload.Incompressible(32<<10), nil))
		}

		scanning, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		defer callers.Wait()
		defer stop()
		for range 4 {
			callers.Go(func() {
				for scanning.Err() == nil {
					if seen, err := scanSlowly(c.Client(), 10*time.Millisecond); seen != rows || err != nil {
						t.Errorf("a scan got %d rows and %v, want %d rows", seen, err, rows)
					}
				}
			})
			time.Sleep(50 * time.Millisecond)
		}

		for stops := range 6 {
			c.Stop(stops % 3)
			c.Restart(stops % 3)
			c.WaitReady()
		}
	})
}

func scanSlowly(db *skiff.DB, perRow time.Duration) (rows int, err error) {
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		rows++
		time.Sleep(perRow)
	}
	return rows, it.Error()
}

// These requests are all on their way before the client learns of the first refusal.
func TestStoppingNodeRedirectsConcurrentViews(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: 2 * time.Millisecond})
		leader := c.WaitLeader()
		db, err := skiff.Dial(t.Context(), []string{c.Address(leader)}, skiff.DialOptions{Transport: c.Transport("app")})
		require.NoError(t, err)
		defer db.Close()

		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { c.Stop(leader) })
		time.Sleep(time.Millisecond)

		for range 10 {
			running.Go(func() {
				snapshot, err := db.GetSnapshot()
				if err == nil {
					defer snapshot.Release()
					time.Sleep(200 * time.Millisecond)
					_, err = snapshot.Has(nil, nil)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
	})
}

// The client needs several round trips to reach another node, and asks the stopping one meanwhile.
// A view that it got there would be lost before it is three seconds old.
func TestStoppingNodeRedirectsDistantClients(t *testing.T) {
	t.Parallel()
	const roundTrip = 200 * time.Millisecond
	clustertest.Bubble(t, func(t *testing.T) {
		authority := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, authority, 3)
		c.Options.InMemory = true
		c.Options.HeartbeatTimeout = 4 * roundTrip
		c.StartAll()
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		c.Net.SetLinks(memnet.Link{Delay: roundTrip / 2})

		node := c.Follower()
		db, err := skiff.Dial(t.Context(), []string{c.Addrs[node]}, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       authority.ClientTLS(),
		})
		require.NoError(t, err)
		defer db.Close()
		first, err := db.GetSnapshot() // makes Stop wait
		require.NoError(t, err)
		defer first.Release()

		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { c.Stop(node) })
		for range 10 {
			time.Sleep(roundTrip / 2)
			running.Go(func() {
				if err := readAfter(db, 2*time.Second); err != nil {
					t.Error(err)
				}
			})
		}
	})
}

// readAfter opens a snapshot, and reads from it after a pause.
func readAfter(db *skiff.DB, pause time.Duration) error {
	snapshot, err := db.GetSnapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()

	time.Sleep(pause)
	_, err = snapshot.Has(nil, nil)
	return err
}
