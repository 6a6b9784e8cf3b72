package consensus

import (
	"testing"
	"testing/synctest"
)

// This test fails if a new version of raft stores a follower's last contact differently.
func TestExpireContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		depose(r)
		synctest.Wait()
		before := r.LastContact()
		expireContact(r.raft.Load())
		if got := before.Sub(r.LastContact()); got != r.config.HeartbeatTimeout {
			t.Errorf("the last contact became %v older, want %v", got, r.config.HeartbeatTimeout)
		}
	})
}
