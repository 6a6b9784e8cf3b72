package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The test also fails if a new version of raft stores its configuration differently.
func TestGraceExtendsAndRestoresTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		want := func(grace, timeout, election time.Duration) {
			t.Helper()
			r.reloadMu.Lock()
			defer r.reloadMu.Unlock()
			r.setGrace(grace)
			c := editConfig(r.raft.Load(), func(*raft.Config) {})
			if c.HeartbeatTimeout != timeout || c.LeaderLeaseTimeout != timeout || c.ElectionTimeout != election {
				t.Errorf("grace %v: heartbeat %v, step-down %v, election %v", grace, c.HeartbeatTimeout, c.LeaderLeaseTimeout, c.ElectionTimeout)
			}
		}
		want(4*time.Second, 5*time.Second, 5*time.Second)
		require.NoError(t, r.CampaignNow())
		want(0, time.Second, time.Second)

		r.setElectionTimeout(3 * time.Second) // as for a slow disk
		want(4*time.Second, 5*time.Second, 5*time.Second)
		want(0, time.Second, 3*time.Second)
	})
}
