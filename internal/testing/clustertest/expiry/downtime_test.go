package expiry_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// outage kills the given members, and restarts them after a time.
func outage(c *skifftest.Cluster, d time.Duration, members ...int) {
	for _, i := range members {
		c.Kill(i)
	}
	time.Sleep(d)
	for _, i := range members {
		c.Restart(i)
	}
	c.WaitReady()
}

// loseQuorum partitions each member from the others for a time.
func loseQuorum(c *skifftest.Cluster, d time.Duration) {
	c.Partition([]int{0}, []int{1}, []int{2})
	time.Sleep(d)
	c.Heal()
	c.WaitReady()
}

func setAllClocks(c *skifftest.Cluster, offset time.Duration) {
	for _, i := range c.Members() {
		c.SetClock(i, offset)
	}
}

// A key's TTL counts the time without a leader. An explicit lease does not, since its holder could
// not renew it.
func TestTTLCountsDowntime(t *testing.T) {
	testmode.OnlyFull(t)
	for name, down := range map[string]func(*skifftest.Cluster, time.Duration){
		"all members are down": func(c *skifftest.Cluster, d time.Duration) { outage(c, d, 0, 1, 2) },
		"there is no quorum":   loseQuorum,
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				db := c.Client()
				began := time.Now()
				clustertest.MustPut(t, db.WithTTL(time.Minute), "token", "v")
				clustertest.MustPut(t, db.WithTTL(3*time.Minute), "session", "v")
				lease, err := db.NewLease(t.Context(), time.Minute)
				require.NoError(t, err)
				defer func() { _ = lease.Close(t.Context()) }()
				clustertest.MustPut(t, lease.DB(), "leased", "v")

				down(c, 2*time.Minute)
				time.Sleep(time.Second)
				clustertest.WantPairs(t, db, nil, "leased=v", "session=v")

				time.Sleep(time.Until(began.Add(3*time.Minute - time.Second)))
				wantExists(t, db, "session", true)
				time.Sleep(20 * time.Second) // a tenth of the TTL
				wantExists(t, db, "session", false)
			})
		})
	}
}

// The first leader after a downtime stores what is left of each TTL, because its successor has
// followed it, and subtracts nothing.
func TestTransferKeepsDowntime(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		clustertest.MustPut(t, c.Client().WithTTL(3*time.Minute), "session", "v")

		outage(c, 170*time.Second, 0, 1, 2)
		time.Sleep(time.Second)
		c.Transfer((c.WaitLeader() + 1) % 3)
		wantExists(t, c.Client(), "session", true)

		time.Sleep(30 * time.Second)
		wantExists(t, c.Client(), "session", false)
	})
}

// All clocks jump ahead by a day while the cluster runs. No later event ends a key of an hour.
func TestClockJumpEndsNoKeyEarly(t *testing.T) {
	testmode.OnlyFull(t)
	const measured = 61 * time.Second // the leader reads the clocks once a minute
	for name, event := range map[string]func(c *skifftest.Cluster, leader int){
		"a failover": func(c *skifftest.Cluster, leader int) {
			outage(c, 20*time.Second, leader)
		},
		"a loss of the quorum": func(c *skifftest.Cluster, _ int) {
			loseQuorum(c, 20*time.Second)
		},
		"a transfer, and then a restart of all members": func(c *skifftest.Cluster, leader int) {
			outage(c, time.Second, (leader+1)%3) // it reads the clocks again
			c.Transfer((leader + 1) % 3)
			time.Sleep(5 * time.Second)
			outage(c, time.Second, 0, 1, 2)
		},
		"a restart of all members": func(c *skifftest.Cluster, _ int) {
			time.Sleep(measured)
			outage(c, time.Second, 0, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				clustertest.MustPut(t, c.Client().WithTTL(time.Hour), "session", "v")
				time.Sleep(45 * time.Second) // the first checkpoint is over, and the next takes six minutes

				setAllClocks(c, 24*time.Hour)
				event(c, c.WaitLeader())

				time.Sleep(10 * time.Second)
				wantExists(t, c.Client(), "session", true)
			})
		})
	}
}

// With one voter down, a slow clock holds the cluster's time back. Its return is no downtime.
func TestOneSlowClockEndsNoKeyEarly(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetClock(1, -24*time.Hour)
		c.Kill(2)
		outage(c, time.Second, 0, 1)
		clustertest.MustPut(t, c.Client().WithTTL(time.Hour), "session", "v")

		c.Kill(0)
		c.Kill(1)
		c.Restart(0)
		c.Restart(2)
		c.WaitReady()
		time.Sleep(10 * time.Second)
		wantExists(t, c.Client(), "session", true)
	})
}

func wantExists(t *testing.T, db *skiff.DB, key string, want bool) {
	t.Helper()
	got, err := db.Has([]byte(key), nil)
	require.NoError(t, err)
	if got != want {
		t.Fatalf("%s exists: got %v, want %v", key, got, want)
	}
}
