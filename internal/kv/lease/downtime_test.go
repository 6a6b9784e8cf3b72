package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A leader that takes over subtracts from a shared lease the age of its record, but no more than it
// has been without a leader. Each record here is an hour old, and has two hours left.
func TestDowntimeAtTakeover(t *testing.T) {
	const never = unknownDowntime
	for _, test := range []struct {
		name       string
		undated    bool
		leaderless time.Duration
		want       time.Duration
	}{
		{name: "a cold start", leaderless: never, want: time.Hour + clockSlack},
		{name: "a failover", leaderless: minDowntime, want: 2 * time.Hour},
		{name: "a lost quorum", leaderless: time.Minute, want: 119 * time.Minute},
		{name: "a record of 0.20.0", undated: true, leaderless: never, want: 2 * time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *cluster) {
				r := record{ttl: 2 * time.Hour, left: 2 * time.Hour, kind: KindShared}
				if !test.undated {
					r.written = time.Now().Add(-time.Hour).UnixMicro()
				}
				c.set(keyspace.Lease(1), r.encode())

				c.heardLeader = func() (heard time.Time) {
					if test.leaderless == never {
						return heard
					}
					return time.Now().Add(-test.leaderless)
				}
				leader := c.lead()
				defer leader.stop()

				if got := leader.do(t, Request{Op: TimeToLive, ID: 1}).Left; got != test.want {
					t.Errorf("got %v left, want %v", got, test.want)
				}
			})
		})
	}
}

// Keys that are overdue at a cold start do not yield to other writes, however short their delay is.
func TestOverdueKeysDoNotYieldAtTheStart(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		r := record{ttl: time.Minute, left: time.Minute, kind: KindShared, written: time.Now().UnixMicro()}
		c.set(keyspace.Lease(1), r.encode())
		require.NoError(t, c.put("token", 1))
		time.Sleep(time.Minute + 2*clockSlack)

		c.heardLeader = func() time.Time { return time.Time{} }
		c.congested = true
		leader := c.lead()
		defer leader.stop()

		synctest.Wait()
		if c.has("token") {
			t.Error("the key still exists, want it deleted at once")
		}
	})
}

// A renewal of a shared lease survives a cold start.
func TestRenewalDatesASharedLease(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		first := c.lead()
		id := first.do(t, Request{Op: Grant, TTL: time.Minute, Kind: KindShared}).ID
		time.Sleep(30 * time.Second)
		first.do(t, Request{Op: Renew, ID: id})
		first.stop()

		c.heardLeader = func() time.Time { return time.Time{} }
		second := c.lead()
		defer second.stop()
		if got := second.do(t, Request{Op: TimeToLive, ID: id}).Left; got != time.Minute {
			t.Errorf("got %v left, want the whole TTL", got)
		}
	})
}
