package lease

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The leader crashes before each write of the labeling in turn. Its successor labels exactly the keys
// that are still attached, although a client overwrites one between the leader's read and its write.
func TestLabelingSurvivesACrashAtEachStep(t *testing.T) {
	const keys, writes = 2*maxDeleteKeys + 10, 4 // the takeover, and three batches
	for crashAt := range writes + 1 {
		t.Run(fmt.Sprint(crashAt), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *cluster) {
				store, err := storage.OpenMemory(nil)
				require.NoError(t, err)
				defer func() { require.NoError(t, store.Close()) }()
				c := newClusterAt(t, store, command.LevelExpiry-1)
				id := attachBelowLevel(c, keys)
				c.apply(command.EncodeLevel(command.SupportedLevels[command.LevelExpiry-1]))

				labelUntil(c, crashAt)
				unlabeled, err := hasUnlabeledKeys(Config{Read: c.machine.Read})
				if err != nil || unlabeled != (crashAt < writes) {
					t.Fatalf("after %d writes: got unlabeled %t, %v", crashAt, unlabeled, err)
				}
				c.machine, err = statemachine.New(store, statemachine.Config{})
				require.NoError(t, err)
				labelUntil(c, writes)

				for i := range keys {
					header, _, err := store.Header(numberedKey(i))
					require.NoError(t, err)
					want := storage.Header{Version: header.Version, Lease: id, Expiry: command.ExpiryUnknown}
					if i == overwritten {
						want = storage.Header{Version: header.Version}
					}
					if header != want {
						t.Fatalf("key %d: got %+v, want %+v", i, header, want)
					}
				}
			})
		})
	}
}

const overwritten = 7

func numberedKey(i int) []byte { return keyspace.Users.Name(fmt.Appendf(nil, "%04d", i)) }

// attachBelowLevel attaches keys to a new lease as 0.19.0 does, and returns the lease's ID.
func attachBelowLevel(c *cluster, keys int) uint64 {
	l := c.lead()
	reply, err := l.Do(c.t.Context(), Request{Op: Grant, TTL: time.Hour})
	require.NoError(c.t, err)
	l.depose()
	l.wait()

	var w command.Write
	for i := range keys {
		key := numberedKey(i)
		w.Ops = append(w.Ops, command.Op{Key: key}, command.Op{Key: keyspace.Attachment(reply.Lease.ID, key)})
	}
	_, err = c.write(w)
	require.NoError(c.t, err)
	return reply.Lease.ID
}

// labelUntil runs a leader, which stops after a number of writes.
func labelUntil(c *cluster, writes int) {
	started := make(chan struct{})
	done := 0
	var l *leader
	l = c.leadWith(func() {
		<-started
		if done == 1 {
			_, err := c.write(command.Write{Ops: []command.Op{{Key: numberedKey(overwritten)}}})
			require.NoError(c.t, err)
		}
		if done == writes {
			l.depose()
		}
		done++
	})
	close(started)

	synctest.Wait()
	l.depose()
	l.wait()
}
