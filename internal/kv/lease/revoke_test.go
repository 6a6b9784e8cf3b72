package lease

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A revocation skips keys that have an owner, and keys outside all key spaces.
func TestRevokeSkipsProtectedKeys(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		leader := c.lead()
		defer leader.stop()
		l := leader.do(t, Request{Op: Grant, TTL: time.Minute})
		keys := []string{"a", "owned", "z"}
		for _, key := range keys {
			require.NoError(t, c.put(key, l.ID))
		}

		c.set(keyspace.Owners.Name([]byte("owned")), []byte("mirror"))
		reserved := []byte("\xffreserved")
		_, err := c.write(command.Write{Ops: []command.Op{{Key: reserved}, {Key: keyspace.Attachment(l.ID, reserved)}}})
		require.NoError(t, err)

		leader.do(t, Request{Op: Revoke, ID: l.ID})
		_, _, err = c.machine.Get(reserved, nil)
		require.NoError(t, err)
		for _, key := range keys {
			if got, want := c.has(key), key == "owned"; got != want {
				t.Errorf("key %s exists: got %t, want %t", key, got, want)
			}
		}
	})
}

// The leader is deposed before either batch of a revocation. The next leader deletes the remaining
// keys.
func TestNextLeaderResumesRevoke(t *testing.T) {
	long := strings.Repeat("k", maxDeleteBytes/2) // one key per batch
	for _, lostWrite := range []int{2, 3} {       // the first write marks the lease
		bubble(t, func(t *testing.T, c *cluster) {
			old := c.lead()
			l := old.do(t, Request{Op: Grant, TTL: time.Hour})
			require.NoError(t, c.put(long+"1", l.ID))
			require.NoError(t, c.put(long+"2", l.ID))

			writes := 0
			old.beforeWrites(func() {
				if writes++; writes == lostWrite {
					old.stop()
					synctest.Wait()
				}
			})
			old.wantError(t, Request{Op: Revoke, ID: l.ID}, errs.ErrUnknownOutcome)

			next := c.lead()
			defer next.stop()
			if c.has(long+"1") || c.has(long+"2") {
				t.Errorf("write %d was lost: got remaining keys, want none", lostWrite)
			}
		})
	}
}
