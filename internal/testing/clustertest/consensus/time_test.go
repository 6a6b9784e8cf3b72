package consensus_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// stampOf returns the stamp of the entry that contains data in a node's log.
func stampOf(t *testing.T, n *clustertest.Node, data string) command.Stamp {
	t.Helper()
	last, err := n.Log.LastIndex()
	require.NoError(t, err)
	for ; last > 0; last-- {
		var l raft.Log
		require.NoError(t, n.Log.GetLog(last, &l))
		if bytes.Contains(l.Data, []byte(data)) {
			s, err := command.DecodeStamp(l.Extensions)
			require.NoError(t, err)
			return s
		}
	}
	t.Fatalf("%s has no entry with %q", n.Address(), data)
	return command.Stamp{}
}

// Each node reads a write's caller and time from the log entry's stamp. The node that serves the
// caller sets the caller's name. The time follows the majority's clocks, even if the leader's clock
// is wrong.
func TestStampsOfWrites(t *testing.T) {
	for _, wrong := range []time.Duration{time.Hour, -time.Hour} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.StartWithManualElections(t, 3, clustertest.OnlyFirst(func(s *clustertest.Start) {
				s.Context = clock.With(s.Context, func() int64 { return clock.Wall() + wrong.Microseconds() })
			}))
			time.Sleep(time.Second) // until the leader has read all clocks

			for node, n := range c.Nodes {
				client, err := skiff.Dial(c.Ctx, []string{n.Address()}, skiff.DialOptions{Transport: c.Net.Host("client")})
				require.NoError(t, err)
				defer client.Close()

				for caller, db := range map[string]*skiff.DB{"": n.DB(), "client:": client} {
					written, value := clock.Wall(), caller+" at "+n.Address()
					require.NoError(t, db.WithContext(c.Ctx).Put([]byte("k"), []byte(value), nil))
					_, version, err := db.GetVersioned(c.Ctx, []byte("k"))
					require.NoError(t, err)

					when, err := db.TimeOf(c.Ctx, version)
					if ago := time.Since(when); err != nil || ago < 0 || ago > 2*time.Second {
						t.Errorf("a fresh write by %q through node %d has the time %v, %v, want one in the last 2s",
							caller, node, when, err)
					}
					for _, unknown := range []uint64{0, version + 1000} {
						if when, err := db.TimeOf(c.Ctx, unknown); err != leveldb.ErrNotFound {
							t.Errorf("the time of the unknown version %d: got %v, %v, want ErrNotFound",
								unknown, when, err)
						}
					}

					for i, replica := range c.Nodes {
						require.NoError(t, replica.ReadConsensus(c.Ctx))
						s := stampOf(t, replica, value)
						if s.Caller != caller || s.Time < written || s.Time > clock.Wall() {
							t.Errorf("at node %d, a write by node %d is stamped %+v, want caller %q and a time from %d to now",
								i, node, s, caller, written)
						}
						if now := replica.Machine.Time(); now != s.Time {
							t.Errorf("the time of replica %d is %d, want %d, that of the last entry", i, now, s.Time)
						}
					}
				}
			}
		})
	}
}

// Every node, including a follower with a wrong clock, tracks the current cluster time, so that it
// can stamp entries as soon as it becomes the leader. Otherwise its first entries would seem as old
// as the entries before them.
func TestNewLeaderKeepsClusterTime(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, func(i int, s *clustertest.Start) {
			if i == 2 {
				s.Context = clock.With(s.Context, func() int64 { return clock.Wall() + time.Hour.Microseconds() })
			}
		})
		time.Sleep(time.Second)
		for _, n := range c.Nodes {
			if off := clock.Wall() - n.Time.Now(); off < 0 || off > time.Second.Microseconds() {
				t.Errorf("the time of %s is behind by %d µs, want 0 to 1s", n.Address(), off)
			}
		}
	})
}

// After a clock that was ahead is corrected, the cluster time pauses instead of going backwards. A
// new watch and TimeOf return the same time for a write.
func TestTimeOfWriteAfterClockWasSetBack(t *testing.T) {
	for _, size := range []int{1, 3} {
		clustertest.Bubble(t, func(t *testing.T) {
			const wrong = 3 * time.Hour
			var ahead atomic.Int64
			ahead.Store(wrong.Microseconds())
			c := clustertest.StartWithManualElections(t, size, func(_ int, s *clustertest.Start) {
				s.Context = clock.With(s.Context, func() int64 { return clock.Wall() + ahead.Load() })
			})
			time.Sleep(time.Second) // until the leader has read all clocks

			db := c.Nodes[0].DB().WithContext(c.Ctx)
			put := func(value string) (version uint64, when time.Time) {
				require.NoError(t, db.Put([]byte("k"), []byte(value), nil))
				_, version, err := db.GetVersioned(c.Ctx, []byte("k"))
				require.NoError(t, err)
				when, err = db.TimeOf(c.Ctx, version)
				require.NoError(t, err)
				return version, when
			}

			_, before := put("before")
			ahead.Store(0)
			c.Nodes[0].Replica.MeasureClocks()

			var watched time.Time
			for commit, err := range db.Watch(c.Ctx, nil) {
				require.NoError(t, err)
				if len(commit.Changes) > 0 {
					watched = commit.Time
					break
				}
				_, after := put("after")
				if after.Before(before) {
					t.Errorf("%d nodes: the time went back from %v to %v", size, before, after)
				}
				before = after
			}

			if off := watched.Sub(before); off.Abs() > 2*time.Second {
				t.Errorf("%d nodes: the watch and TimeOf differ by %v, want at most 2s", size, off)
			}
		})
	}
}

// A client cannot set its caller name, because nodes refuse that method from clients.
func TestClientCannotSetCallerName(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 1, nil)
		config, done := c.Nodes[0].Clients.Accept(rpc.ClientInfo{})
		defer done.Close()
		payload := protocol.WithDeadline(context.Background(), protocol.WithCaller("", command.EncodeRegister(command.Proof{})))
		for _, method := range []byte{protocol.MethodPropose, protocol.MethodProposeFor, protocol.MethodSubmit} {
			if _, err := config.Handler(c.Ctx, method, payload); err == nil {
				t.Errorf("method %d is served", method)
			}
		}
	})
}

func TestCutCaller(t *testing.T) {
	for _, caller := range []string{"", string(access.Client("")), string(make([]byte, command.MaxCaller))} {
		got, cmd, err := protocol.CutCaller(protocol.WithCaller(caller, []byte("command")))
		if got != caller || string(cmd) != "command" || err != nil {
			t.Errorf("got %q, %q, %v, want %q and 'command'", got, cmd, err, caller)
		}
	}
	for _, short := range []string{"", "\x01", "\x05name"} {
		if _, _, err := protocol.CutCaller([]byte(short)); !errors.Is(err, protocol.ErrMalformed) {
			t.Errorf("%q: got %v, want ErrMalformed", short, err)
		}
	}
}
