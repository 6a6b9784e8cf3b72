package membership

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// With a long HeartbeatTimeout, the leader of a running cluster rarely contacts a member. A
// restored node waits long enough for that contact.
func TestRestoredNodeWaitsForRareCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.identity.Untried, w.hellos[addrB] = true, follower()
		m := w.open(Config{})
		m.config.HeartbeatTimeout = 20 * time.Second
		time.AfterFunc(15*time.Second, func() { m.Bootstrapper.recordClaim(addrB, wire.ClusterID{1}) })
		if err := m.Bootstrapper.refuseClaimed(t.Context()); !errors.Is(err, errs.ErrPeersDisagree) {
			t.Errorf("beside a cluster that claims the node: got %v, want ErrPeersDisagree", err)
		}
	})
}
