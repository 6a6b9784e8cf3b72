package cluster_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node is added, made the leader, weakened, and removed.
func TestMembership(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(3)
	require.NoError(t, err)
	first, second, third := addresses[0], addresses[1], addresses[2]
	clitest.StartNode(t, first, skiff.Options{InMemory: true})
	clitest.StartNode(t, second, skiff.Options{InMemory: true, Join: []string{first}})

	dir := filepath.Join(t.TempDir(), "third")
	s := clitest.StartServe(t, third, "--dir", dir, "--await-join")
	lines := s.Lines()
	c := clitest.On(first)

	wantLine(t, lines, "waiting "+third)
	c.OK(t, "join", third, "--nonvoter")
	voters := func() string { return c.OK(t, "peers") }
	if got := voters(); strings.Count(got, "nonvoter") == 0 {
		t.Errorf("peers: got\n%s\nwant a nonvoter", got)
	}

	c.OK(t, "join", third)
	if r := c.Run(t, "join", third, "--nonvoter"); r.Code != 2 || !strings.Contains(r.Stderr, "stays a voter") {
		t.Errorf("a voter with --nonvoter: got %+v, want a usage error", r)
	}

	c.OK(t, "join", second) // waits until the node is a voter
	if got := voters(); strings.Contains(got, "nonvoter") || strings.Count(got, "voter") != 3 {
		t.Errorf("peers: got\n%s\nwant 3 voters and no nonvoter", got)
	}

	c.OK(t, "put", "k", "v")
	c.OK(t, "wait", third)
	if got := clitest.On(third).OK(t, "get", "k", "--consistency", "stale"); got != "v" {
		t.Errorf(`stale read at the new member: got %q, want "v"`, got)
	}

	c.Transfer(t, third)
	if got := c.Leader(t); got != third {
		t.Errorf("after the transfer: got the leader %s, want %s", got, third)
	}

	c.OK(t, "weaken", third, "--for", "1h")
	if got := c.Leader(t); got == third {
		t.Errorf("got the weakened node %s as the leader, want another", got)
	}
	if got := c.OK(t, "stats", "--node", third); !strings.Contains(got, "weakened") {
		t.Errorf("stats: got\n%s\nwant \"weakened\" in it", got)
	}
	c.OK(t, "weaken", third, "--for", "0s")

	clitest.On(third).OK(t, "leave", third)
	wantLine(t, lines, "removed "+third)
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}

	if r := (&clitest.CLI{}).Run(t, "serve", third, "--dir", dir); r.Code != 1 || !strings.Contains(r.Stderr, "removed") {
		t.Errorf(`restarting a removed node: got %+v, want exit code 1 and "removed" in stderr`, r)
	}

	for _, test := range []struct {
		args []string
		code int
	}{
		{[]string{"leave", third}, 3},
		{[]string{"join", third, "--timeout", "20s"}, 6}, // no node runs there
		{[]string{"join", "nonsense"}, 2},
		{[]string{"leave", second, "--force"}, 2}, // without a confirmation
	} {
		r := c.Run(t, test.args...)
		for r.Code == 0 && test.code == 3 { // on a busy machine, a retry finds the member already gone, and succeeds
			r = c.Run(t, test.args...)
		}
		if r.Code != test.code {
			t.Errorf("%v: %+v, want code %d", test.args, r, test.code)
		}
	}

	c.OK(t, "leave", second, "--force", "--yes")
	for _, args := range [][]string{{"leave", first}, {"weaken", first}, {"transfer"}} {
		if r := c.Run(t, args...); r.Code != 5 {
			t.Errorf("%v of the only voter: got %+v, want exit code 5", args, r)
		}
	}
}

// Without a leader no node can be removed, not even with --force. The error describes the repair.
func TestLeaveWithoutLeader(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 2)
	ctx := clitest.Bounded(t)
	states := nodes[0].Subscribe(100, skiff.KindStateChanged)

	// A leader could still remove the other node, so this node must lead and then step down. After
	// that it cannot be re-elected. As a follower, it could still be elected by a vote in transit.
	for nodes[0].State() != skiff.StateLeader {
		if err := nodes[0].TransferLeadership(ctx, nodes[0].Address()); err != nil && ctx.Err() != nil {
			t.Fatal(err)
		}
	}

	require.NoError(t, nodes[1].Stop(ctx))
	for nodes[0].State() == skiff.StateLeader {
		<-states.C
	}

	var r clitest.Result
	for _, timeout := range []string{"1s", "10s", "1m"} { // the node responds just before the timeout, unless the machine is busy
		if r = clitest.On(nodes[0].Address()).Run(t, "leave", nodes[1].Address(), "--force", "--yes", "--timeout", timeout); r.Code == 5 {
			break
		}
	}
	if r.Code != 5 || !strings.Contains(r.Stderr, "skiff recover") {
		t.Errorf("got %+v, want exit code 5 and %q in stderr", r, "skiff recover")
	}
}

// The cluster is healthy, so the error must not advise a recovery.
func TestLeaveOfLeaderWithoutSuccessor(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 2)
	leader := nodes[0].Address()
	require.NoError(t, nodes[1].Weaken(clitest.Bounded(t), time.Hour))

	var r clitest.Result
	for _, timeout := range []string{"1s", "10s"} { // a busy machine may not answer in time
		if r = clitest.On(leader).Run(t, "leave", leader, "--timeout", timeout); r.Code == 5 {
			break
		}
	}

	if r.Code != 5 || !strings.HasPrefix(r.Stderr, "skiff: no successor") || strings.Contains(r.Stderr, "recover") {
		t.Errorf("got %+v, want exit code 5, the missing successor, and no advice to recover", r)
	}
}

func wantLine(t *testing.T, lines <-chan string, want string) {
	t.Helper()
	for {
		select {
		case line := <-lines:
			if line == want {
				return
			}
		case <-time.After(clitest.Timeout):
			t.Fatalf("never said %q", want)
		}
	}
}
