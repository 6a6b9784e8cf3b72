package lease

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestTTLOutOfRange(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		for _, ttl := range []time.Duration{-time.Second, 0, MaxTTL + 1} {
			leader.wantError(t, Request{Op: Grant, TTL: ttl}, errs.ErrRejected)
		}
	})
}

// A renewal restores the full TTL, although a checkpoint has stored less.
func TestRenewalAfterCheckpoint(t *testing.T) {
	for _, leaderChanges := range []bool{false, true} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
			require.NoError(t, c.put("k", l.ID))
			time.Sleep(firstCheckpoint + time.Second)
			if leaderChanges {
				leader.stop()
				leader = c.lead()
			}
			defer leader.stop()
			leader.do(t, Request{Op: Renew, ID: l.ID})
			time.Sleep(l.TTL - time.Millisecond)
			if !c.has("k") {
				t.Errorf("the key expired early (leader change: %t)", leaderChanges)
			}
		})
	}
}

// Concurrent renewals are served in any order. The earlier one must not shorten the lease.
func TestOvertakenRenewal(t *testing.T) {
	for _, needsWrite := range []bool{false, true} {
		bubble(t, func(t *testing.T, c *cluster) {
			leader := c.lead()
			defer leader.stop()
			id := leader.do(t, Request{Op: Grant, TTL: time.Minute}).ID
			l, err := leader.term.awaitLease(t.Context(), id)
			require.NoError(t, err)
			l.since = time.Now().Add(time.Second) // the arrival of the later renewal
			l.recordHasFullTTL = !needsWrite
			leader.term.mu.Unlock()
			if got, want := leader.do(t, Request{Op: Renew, ID: id}).Left, time.Minute+time.Second; got != want {
				t.Errorf("%v left, want %v (needs a write: %t)", got, want, needsWrite)
			}
		})
	}
}

// After another leader's takeover, a keeper acknowledges nothing, even if its node leads again.
func TestReplacedKeeper(t *testing.T) {
	const fresh, checkpointed, unused = 1, 2, 3
	for _, q := range []Request{
		{Op: Grant, TTL: time.Minute},
		{Op: Grant, TTL: time.Minute, ID: unused, Name: keyspace.Users.Name(nil)},
		{Op: Renew, ID: fresh},
		{Op: Renew, ID: checkpointed},
	} {
		bubble(t, func(t *testing.T, c *cluster) {
			c.set(keyspace.Lease(fresh), record{ttl: time.Hour, left: time.Hour}.encode())
			c.set(keyspace.Lease(checkpointed), record{ttl: time.Hour, left: time.Minute}.encode())
			old := c.lead()
			defer old.stop()
			c.lead().stop()
			old.wantError(t, q, ErrNotKeeper)
		})
	}
}

// A grant with an unknown outcome may have been applied, so its lease must expire.
func TestGrantWithLostReply(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		leader.do(t, Request{Op: List}) // takes over the leases
		leader.repliesLost.Store(true)
		leader.wantError(t, Request{Op: Grant, TTL: time.Second}, errs.ErrUnknownOutcome)
		leader.wantError(t, Request{Op: Grant, TTL: time.Second, ID: 1, Name: keyspace.Users.Name(nil)}, errs.ErrUnknownOutcome)
		leader.repliesLost.Store(false)
		time.Sleep(2 * time.Second)
		if r, err := leader.Do(t.Context(), Request{Op: List}); err != nil || len(r.Leases) > 0 {
			t.Errorf("got %+v, %v, want no leases", r.Leases, err)
		}
	})
}

// A repeated grant does not acknowledge a key that was never written.
func TestRepeatedGrantWithoutKey(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
		leader.wantError(t, Request{Op: Grant, TTL: l.TTL, ID: l.ID, Name: keyspace.Users.Name(nil)}, errs.ErrLeaseEnded)
	})
}

// A revocation was applied without the leader's knowledge. A renewal must not revive the lease.
func TestRevokeWithLostReply(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
		leader.repliesLost.Store(true)
		leader.wantError(t, Request{Op: Revoke, ID: l.ID}, errs.ErrUnknownOutcome)
		leader.repliesLost.Store(false)
		leader.wantError(t, Request{Op: Renew, ID: l.ID}, errs.ErrLeaseEnded)
		leader.wantError(t, Request{Op: TimeToLive, ID: l.ID}, errs.ErrLeaseEnded)
	})
}

func TestLateGrantDoesNotReviveALease(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		grant := Request{Op: Grant, ID: 1, TTL: time.Second, Name: keyspace.Users.Name([]byte("queue/"))}
		leader.do(t, grant)
		time.Sleep(2 * grant.TTL)
		leader.wantError(t, grant, errs.ErrLeaseEnded)

		grant.ID = 2 // its revocation overtakes it
		leader.wantError(t, Request{Op: Revoke, ID: grant.ID}, errs.ErrLeaseEnded)
		leader.wantError(t, grant, errs.ErrLeaseEnded)
	})
}
