package consensus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A live leader that its followers reject looks like a dead process. Either it has no lease, or they
// wait until that has expired.
func TestRejectedLeaderServesNoStaleLeaseRead(t *testing.T) {
	t.Parallel()
	write := func(c *lan) { clustertest.MustPut(c.t, c.DB(c.leader), "other", "") }
	idle := func(*lan) { time.Sleep(time.Second) }
	for name, test := range map[string]struct {
		before     []func(*lan)
		twoLeaders bool // the successor is elected before the old leader steps down
	}{
		"no lease read before":                  {twoLeaders: true},
		"a lease from its first round":          {before: []func(*lan){(*lan).leaseRead}},
		"a lease from raft's heartbeats":        {before: []func(*lan){(*lan).leaseRead, idle}},
		"a lease from open probe connections":   {before: []func(*lan){(*lan).readBusily, (*lan).leaseRead}},
		"a lease, and entries that do not bind": {before: []func(*lan){(*lan).leaseRead, write}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newLAN(t, 3)
				clustertest.MustPut(t, c.DB(c.leader), "k", "before")
				for _, step := range test.before {
					step(c)
				}
				c.eachFollower(c.net.Reject)
				clustertest.MustPut(t, c.DB(c.followers[0]), "k", "after")
				if test.twoLeaders && c.Node(c.leader).State() != skiff.StateLeader {
					t.Error("the old leader has stepped down, so the test proves nothing")
				}

				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				lease := c.DB(c.leader).WithConsistency(skiff.LeaseReads).WithContext(ctx)
				if v, err := lease.Get([]byte("k"), nil); err == nil {
					t.Errorf("stale lease read: got %q, want an error", v)
				}
			})
		})
	}
}

func TestOnlyTheFirstLeaseReadOfATermNeedsARoundTrip(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLAN(t, 3)
		for i, wantLocal := range []bool{false, true, true} {
			began := time.Now()
			c.leaseRead()
			if local := time.Since(began) < lanRoundTrip; local != wantLocal {
				t.Errorf("lease read %d is local: %v, want %v", i, local, wantLocal)
			}
			time.Sleep(time.Minute)
		}
	})
}
