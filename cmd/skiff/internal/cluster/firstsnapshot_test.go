package cluster_test

import (
	"crypto/rand"
	"errors"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// receivingSnapshot returns a cluster with a member that has lost its disk. The member knows the
// leader, but its first snapshot transfer takes longer than any test.
func receivingSnapshot(t *testing.T) (c *skifftest.Cluster, empty, follower int) {
	c = skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { clustertest.ManualSnapshots(o) }))
	c.WaitReady()
	leader := c.WaitLeader()
	empty, follower = (leader+1)%3, (leader+2)%3
	c.Kill(empty)
	c.Wipe(empty)
	value := make([]byte, 1<<20)
	_, _ = rand.Read(value) // it never fails
	for _, key := range []string{"a", "b", "c"} {
		require.NoError(t, c.DB(leader).Put([]byte(key), value, nil))
	}
	require.NoError(t, c.Node(leader).Snapshot(t.Context()))
	c.SetLink(leader, empty, skifftest.Link{Bandwidth: 20 << 10})
	c.Restart(empty)
	clustertest.Until(t, "the first snapshot", func() bool {
		s := c.Node(empty).Stats()
		return s.Leader != "" && s.State == skiff.StateFollower && len(s.Peers) == 0
	})
	return c, empty, follower
}

// runIn runs a command line on the simulated network of a cluster.
func runIn(t *testing.T, c *skifftest.Cluster, pin bool, line string) clitest.Result {
	return clitest.RunOn(t.Context(), skiff.DialOptions{Transport: c.Transport("cli"), Pin: pin}, nil, strings.Fields(line)...)
}

func TestCommandsDuringFirstSnapshot(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c, empty, follower := receivingSnapshot(t)
		first, next := c.Address(empty), c.Address(follower)
		for _, test := range []struct {
			command string
			fails   bool // the member without data has no checksum
			want    string
		}{
			{"peers", false, next},
			{"top --count 1 -o jsonl", false, next},
			{"compact", false, "compacted " + next},
			{"checksum --timeout 2s", true, next},
			{"put k v --ttl 1h", false, ""},
		} {
			for _, nodes := range []string{first, first + "," + next} {
				// The transfer delays the heartbeats, so the member forgets the leader again and again.
				clustertest.Until(t, "the member knows the leader", func() bool { return c.Node(empty).Stats().Leader != "" })
				r := runIn(t, c, false, test.command+" --node "+nodes)
				if (r.Code != 0) != test.fails || !strings.Contains(r.Stdout+r.Stderr, test.want) {
					t.Errorf("%s at %s: got %+v, want failure = %t and %q in the output", test.command, nodes, r, test.fails, test.want)
				}
			}
		}
		for _, command := range []string{"peers", "top --count 1", "compact", "checksum"} {
			r := runIn(t, c, true, command+" --node "+first)
			if r.Code != 3 || !strings.Contains(r.Stdout+r.Stderr, "no member list yet") {
				t.Errorf(`%s without another node: got %+v, want exit code 3 and "no member list yet"`, command, r)
			}
		}
	})
}

func TestClientDuringFirstSnapshot(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c, empty, follower := receivingSnapshot(t)
		if peers, err := c.DB(empty).Cluster().Peers(t.Context()); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("the node's own handle: got %v, %v, want %v", peers, err, skiff.ErrNotMember)
		}
		dial := func(nodes ...string) *skiff.DB {
			db, err := skiff.Dial(t.Context(), nodes, skiff.DialOptions{Transport: c.Transport("app")})
			require.NoError(t, err)
			t.Cleanup(func() { _ = db.Close() })
			return db
		}
		if stats, err := dial(c.Address(empty)).NodeStats(t.Context()); err != nil || len(stats.Peers) != 3 {
			t.Errorf("after Dial: got %v, %v, want 3 peers", stats.Peers, err)
		}
		db := dial(c.Address(follower), c.Address(empty))
		c.Kill(follower)
		if peers, err := db.Cluster().Peers(t.Context()); err != nil || len(peers) != 3 {
			t.Errorf("after a failover to the empty node: got %v, %v, want 3 peers", peers, err)
		}
	})
}

// A member that is replaying the log still has the member list from before its admission.
func TestCommandsDuringLogReplay(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()
		leader := c.WaitLeader()
		for i := range 600 {
			value := make([]byte, 4<<10)
			_, _ = rand.Read(value) // it never fails
			require.NoError(t, c.DB(leader).Put([]byte(strconv.Itoa(i)), value, nil))
		}

		added := c.Add()
		c.Kill(added)
		c.Wipe(added)
		c.SetLink(leader, added, skifftest.Link{Bandwidth: 1 << 20})
		c.Restart(added)
		clustertest.Until(t, "the initial member list", func() bool { return len(c.Node(added).Stats().Peers) == 3 })

		c.SetLink(leader, added, skifftest.Link{Bandwidth: 20 << 10})
		r := runIn(t, c, false, "compact --node "+c.Address(added))
		if r.Code != 0 || strings.Count(r.Stderr, "compacted") != 4 {
			t.Errorf("got %+v, want exit code 0 and \"compacted\" 4 times in stderr", r)
		}
	})
}

func TestStatsOfEmptyNodeList(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "nodes.txt")
	clitest.Write(t, file, "# none yet\n")
	if r := clitest.On("file:"+file).Run(t, "stats"); r.Code != 6 || !strings.Contains(r.Stderr, file) {
		t.Errorf("got %+v, want exit code 6 and %q in stderr", r, file)
	}
}
