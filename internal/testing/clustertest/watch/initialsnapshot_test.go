package watch_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The initial snapshot and the changes after it add up to the current state.
func TestWatchWithState(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		client, err := c.DialWith(nil)
		require.NoError(t, err)
		defer client.Close()

		batch := new(leveldb.Batch)
		for i := range 2500 {
			batch.Put(fmt.Appendf(nil, "k/%04d", i), []byte("old"))
		}
		require.NoError(t, c.Node(0).DB().Write(batch, nil))
		require.NoError(t, c.Node(0).DB().Put([]byte("other"), nil, nil))

		for name, db := range map[string]*skiff.DB{"node": c.Node(1).DB(), "client": client} {
			state := map[string]string{}
			commits := db.Watch(clustertest.Context(t), util.BytesPrefix([]byte("k/")), skiff.WithState())
			for commit, err := range commits {
				require.NoError(t, err)
				for _, ch := range commit.Changes {
					if ch.Deleted {
						delete(state, string(ch.Key))
					} else {
						state[string(ch.Key)] = string(ch.Value)
					}
				}

				if commit.Copy != (commit.Cursor == "") {
					t.Errorf("%s: a commit must have a cursor exactly if it is outside the initial snapshot: %+v", name, commit)
				}
				if commit.Copy {
					continue
				}

				if len(commit.Changes) > 0 {
					break
				}
				if len(state) != 2500 {
					t.Errorf("%s: the initial snapshot has %d keys, want 2500", name, len(state))
				}
				require.NoError(t, client.Put([]byte("k/"+name), []byte("new"), nil))
			}

			if got := state["k/"+name]; got != "new" {
				t.Errorf("%s: after the change, the key has %q, want 'new'", name, got)
			}
			if _, has := state["other"]; has {
				t.Errorf("%s: the watch has returned a key outside its range", name)
			}
			require.NoError(t, client.Delete([]byte("k/"+name), nil))
		}
	})
}

// newShortHistoryCluster returns a cluster with little history, which closes idle views soon, and a client.
func newShortHistoryCluster(t *testing.T) (*clustertest.Cluster, *skiff.DB) {
	c := clustertest.New(t, 1, func(o *skiff.Options) {
		o.SnapshotThreshold = 20
		o.SnapshotInterval = 100 * time.Millisecond
		o.TrailingLogs = 10
		o.ViewTimeout = 30 * time.Second
	})
	batch := new(leveldb.Batch)
	for i := range 5000 {
		batch.Put(fmt.Appendf(nil, "k/%04d", i), nil)
	}
	require.NoError(t, c.Node(0).DB().Write(batch, nil))
	return c, clustertest.DialFrom(t, c, c.Addrs...)
}

// A slow consumer gets one initial snapshot, and then all changes made while it was reading, even
// though the log has been truncated.
func TestSlowInitialSnapshotConsumer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, client := newShortHistoryCluster(t)
		for name, db := range map[string]*skiff.DB{"node": c.Node(0).DB(), "client": client} {
			copied, written, version := 0, 0, uint64(0)
			var changes []string
			for commit, err := range db.Watch(t.Context(), util.BytesPrefix([]byte("k/")), skiff.WithState()) {
				require.NoError(t, err)
				if !commit.Copy {
					for _, ch := range commit.Changes {
						changes = append(changes, string(ch.Value))
					}
					if len(changes) >= written {
						break
					}
					continue
				}

				if version != 0 && commit.Version != version {
					t.Fatalf("%s: the initial snapshot restarted after %d keys", name, copied)
				}
				version = commit.Version
				copied += len(commit.Changes)

				for range 50 {
					written++
					clustertest.MustPut(t, client, "k/0000", fmt.Sprint(written))
					clustertest.MustPut(t, client, "other", "")
				}
				time.Sleep(35 * time.Second)
			}

			if copied != 5000 {
				t.Errorf("%s: the initial snapshot has %d keys, want 5000", name, copied)
			}
			if len(changes) != written {
				t.Errorf("%s: got %d changes, want %d: %q", name, len(changes), written, changes)
			} else if changes[0] != "1" || changes[written-1] != fmt.Sprint(written) {
				t.Errorf("%s: got the changes %q, want 1 first and %d last", name, changes, written)
			}
		}
	})
}

// The resources that a slow consumer of an initial snapshot can hold are bounded. Beyond a bound,
// the watch fails with an error that names the bound, and that does not invite a retry.
func TestTooSlowInitialSnapshotConsumer(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	tooMuch := func(t *testing.T, db *skiff.DB) {
		for range 65 {
			require.NoError(t, db.Put([]byte("k/0000"), payload.Incompressible(1<<20), nil))
		}
		for range 100 { // until the log has dropped the changes that were not buffered
			require.NoError(t, db.Put([]byte("k/0000"), nil, nil))
		}
		time.Sleep(time.Minute)
	}
	tooLong := func(*testing.T, *skiff.DB) { time.Sleep(61 * time.Minute) }

	for _, c := range []struct {
		name, bound string
		option      skiff.WatchOption
		body        func(t *testing.T, db *skiff.DB)
		copies      int
	}{
		{"one part for too long", "1h0m0s", skiff.WithState(), tooLong, 1},
		{"too many changes", "64 MiB", skiff.WithState(), tooMuch, 1},
		{"too many changes with WithResync", "64 MiB", skiff.WithResync(), tooMuch, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				_, client := newShortHistoryCluster(t)

				var end error
				copies := 0
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
				defer cancel()
				for commit, err := range client.Watch(ctx, util.BytesPrefix([]byte("k/")), c.option) {
					end = err
					if err == nil && commit.Copy && len(commit.Changes) > 1 &&
						string(commit.Changes[0].Key) == "k/0000" {
						if copies++; copies > c.copies {
							break
						}
						c.body(t, client)
					}
				}

				switch {
				case !errors.Is(end, skiff.ErrRejected):
					t.Errorf("after %d initial snapshots: got %v, want ErrRejected", copies, end)
				case errors.Is(end, skiff.ErrCompacted) || errors.Is(end, skiff.ErrViewLost):
					t.Errorf("after %d initial snapshots: got %v, want neither ErrCompacted nor ErrViewLost", copies, end)
				case !strings.Contains(end.Error(), c.bound):
					t.Errorf("after %d initial snapshots: got %v, want text with %q", copies, end, c.bound)
				}
			})
		})
	}
}
