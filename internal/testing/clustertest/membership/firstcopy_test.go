package membership_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/console"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const readReplica = 3

// withReadReplica returns three voters and a read replica, on which ada is an admin.
func withReadReplica(t *testing.T) *skifftest.Cluster {
	c := skifftest.New(t, 3, skifftest.WithOptions(func(i int, o *skiff.Options) {
		clustertest.ManualSnapshots(o)
		o.HeartbeatTimeout, o.Nonvoter, o.LeaveOnStop = 0, i == readReplica, i == readReplica
	}))
	clustertest.MustPut(t, c.DB(0), "ada", "admin")
	c.Add()
	return c
}

// A first copy takes 24 s.
const copyBytes, copyRate = 6 << 20, 256 << 10

// banAda makes many other writes, and then bans ada.
func banAda(t *testing.T, db *skiff.DB) {
	value := make([]byte, 32<<10)
	for i := range copyBytes / len(value) {
		rand.Read(value)
		require.NoError(t, db.Put(fmt.Append(nil, "doc/", i), value, nil))
	}
	clustertest.MustPut(t, db, "ada", "banned")
}

func staleAda(db *skiff.DB, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	value, err := db.WithConsistency(skiff.StaleReads).WithContext(ctx).Get([]byte("ada"), nil)
	return string(value), err
}

// startBehindSlowLinks starts node i, and gives it the time to be admitted.
func startBehindSlowLinks(t *testing.T, c *skifftest.Cluster, i int) {
	for from := range 3 {
		if from != i {
			c.SetLink(from, i, skifftest.Link{Delay: time.Millisecond, Bandwidth: copyRate})
		}
	}
	require.NoError(t, c.RestartWith(i, func(o *skiff.Options) {
		o.AwaitJoin, o.Nonvoter, o.Join = false, i == readReplica, []string{c.Address(0), c.Address(1), c.Address(2)}
		if i != readReplica { // as in the shipped unit
			o.Peers = o.Join
		}
	}))
	time.Sleep(3 * time.Second)
}

// wantInWebUI fails the test unless the advice on a node's page contains want.
func wantInWebUI(t *testing.T, node *skiff.Node, want string) {
	t.Helper()
	page := httptest.NewRecorder()
	console.Handler(node).ServeHTTP(page, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/state", nil))
	if advice := regexp.MustCompile(`"Todo":"[^"]*"`).FindString(page.Body.String()); !strings.Contains(advice, want) {
		t.Errorf("the web UI has %s, want %q", advice, want)
	}
}

// An admitted node serves no state from before its admission, and reports its progress. With its
// copy, it needs no quorum.
func TestStaleReadsWaitForTheFirstCopy(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		node                              int
		keepsDirectory, snapshot, crashes bool
	}{
		"from the log":            {node: readReplica},
		"from a snapshot":         {node: readReplica, snapshot: true},
		"with an old directory":   {node: readReplica, keepsDirectory: true},
		"with a crash":            {node: readReplica, crashes: true},
		"with both":               {node: readReplica, keepsDirectory: true, crashes: true},
		"a voter with a new disk": {node: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c, i := withReadReplica(t), test.node
				c.Stop(i)
				if !test.keepsDirectory {
					c.Wipe(i)
				}
				banAda(t, c.DB(0))
				if test.snapshot {
					require.NoError(t, c.Node(c.WaitLeader()).Snapshot(t.Context()))
				}

				startBehindSlowLinks(t, c, i)
				time.Sleep(6 * time.Second)
				if test.crashes {
					c.Kill(i)
					startBehindSlowLinks(t, c, i)
				}

				if reason := c.Node(i).Stats().WaitingFor; !strings.Contains(reason, "catching up") {
					t.Errorf("the node reports %q, want its progress", reason)
				}
				wantInWebUI(t, c.Node(i), "Catching up with the leader")

				clustertest.Until(t, "a stale read succeeds", func() bool {
					value, err := staleAda(c.DB(i), time.Second)
					if errors.Is(err, skiff.ErrNotFound) || err == nil && value != "banned" {
						t.Fatalf("got %q, %v, although ada was banned before the node started", value, err)
					}
					return err == nil
				})

				for n := range readReplica + 1 {
					c.Kill(n)
				}
				startBehindSlowLinks(t, c, i)
				if value, err := staleAda(c.DB(i), time.Second); value != "banned" {
					t.Errorf(`after a power cut, without a quorum: got %q, %v, want "banned"`, value, err)
				}
			})
		})
	}
}

func TestStaleReadsNeedNoQuorumAtANewAddress(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, relocate := range []bool{false, true} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			clustertest.MustPut(t, c.Node(0).DB(), "ada", "banned")
			i := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
			c.WaitReady()

			for _, n := range c.Running() {
				c.StopAbruptly(n)
			}
			moves := c.MoveTo(append(c.AddrsOf(0, 1, 2), "/ip4/10.0.1.4/tcp/9490"))
			if relocate {
				c.Relocate(moves, i)
			} else {
				c.ChangeNode = func(_ int, o *skiff.Options) { o.MovedFrom = "/ip4/10.0.0.4/tcp/9490" }
			}

			if value, err := staleAda(c.Start(i).DB(), time.Second); value != "banned" {
				t.Errorf(`relocated: %t; got %q, %v, want "banned"`, relocate, value, err)
			}
		})
	}
}

// During the first copy, statistics need no leader, and abandoned stale reads do not block a client's
// connection.
func TestCopyingNodeStaysResponsive(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := withReadReplica(t)
		c.Stop(readReplica)
		c.Wipe(readReplica)
		banAda(t, c.DB(0))
		startBehindSlowLinks(t, c, readReplica)
		client, err := skiff.Dial(t.Context(), []string{c.Address(readReplica)}, skiff.DialOptions{
			Pin:       true,
			Transport: c.Transport("app"),
		})
		require.NoError(t, err)
		defer client.Close()
		for range 2 * rpc.MaxRequests {
			_, _ = staleAda(client, time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, client.WithContext(ctx).Stats(new(leveldb.DBStats)))
	})
}

// The replica may have newer writes than the backup, so it keeps running.
func TestReadReplicaOfAReplacedClusterAsksToBeReplaced(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		clustertest.MustPut(t, c.Node(0).DB(), "ada", "banned")
		i := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()
		c.Stop(0)
		c.Recover(0)
		c.Start(0)
		clustertest.Until(t, "the advice", func() bool { return strings.Contains(c.Node(i).Stats().WaitingFor, "replace this replica") })
		wantInWebUI(t, c.Node(i), "replace this replica")
		if value, err := staleAda(clustertest.DialFrom(t, c, c.Addrs[i]), time.Second); value != "banned" {
			t.Errorf(`a client's stale read: got %q, %v, want "banned"`, value, err)
		}
	})
}
