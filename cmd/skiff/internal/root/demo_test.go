package root_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestDemoScript(t *testing.T) {
	testmode.OnlyFull(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	script := filepath.Join(t.TempDir(), "script")
	exitCodes := strings.NewReplacer( // see "skiff help exit-codes"
		"$ERROR", "1",
		"$USAGE", "2",
		"$NOT_FOUND", "3",
		"$CONFLICT", "4",
		"$NO_LEADER", "5",
		"$UNREACHABLE", "6",
	)
	clitest.Write(t, script, exitCodes.Replace(`
# Any node takes a write, any node answers a read.
on 1 put k 'v 1'
expect 'v 1' on 2 get k
skiff batch 'put a 1' 'put b 2' 'del k'
expect 'a\t1\nb\t2' on follower scan

# What is acknowledged survives the leader.
stop leader
expect 1 on leader get a
on follower put c 3
start
expect 3 on 1 get c
expect 3 on 2 get c
expect 3 on 3 get c

# Failures are checked, too.
fails $NOT_FOUND get nosuch
fails $USAGE get
fails $ERROR expect 2 get a
use 2
expect 'killed node 2' kill 2
fails $ERROR kill 2
expect 1 get a
fails $UNREACHABLE on 2 get a
use follower
expect 1 get a
kill leader
fails $NO_LEADER get a --timeout 300ms
expect 1 get a --consistency stale
restart
expect 1 get a

# A write that depends on what is there.
on follower cas a 1 2
fails $CONFLICT cas a 1 3
fails $CONFLICT on follower put a 3 --if-absent
expect 2 on 3 get a
on follower txn 'if a value 2' 'if lock absent' 'put a 1'
expect 1 on 1 get a
append event/ x
fails $USAGE on 1 cas a 1
checksum
put d 'with "quotes"'   # printed by:
get d
quit
frobnicate
`))
	r := (&clitest.CLI{}).Run(t, "demo", "--script", script)
	onlyLegend := regexp.MustCompile(`^(node \d is \S+\n)*$`).MatchString(r.Stderr)
	if r.Code != 0 || !onlyLegend || !strings.HasSuffix(r.Stdout, "with \"quotes\"\n") {
		t.Errorf("got %+v, want exit code 0, no warning, and the quoted value at the end of stdout", r)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("got %v, %v in the directory, want it empty", left, err)
	}
}

// The example in the help works whichever node is the leader: if the user kills the current node,
// the shell switches to a running node.
func TestDemoKillsTheCurrentNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	r := (&clitest.CLI{}).With("put k v\nuse leader\nkill leader\nexpect v get k\n").Run(t, "demo")
	if r.Code != 0 || r.Stderr != "" {
		t.Errorf("got %+v, want exit code 0 and no stderr", r)
	}
}

func TestDemoPartitionAndHeal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	r := (&clitest.CLI{}).With(`
put k old
expect old get k
expect 'partitioned node 1 from the others' partition 1

# The current node and "follower" are in the majority. The minority serves only stale reads.
put k new
expect new on follower get k
fails 5 on 1 get k --timeout 300ms
expect old on 1 get k --consistency stale
heal
expect new on 1 get k

partition leader
on leader put k newer
fails 2 partition 4
`).Run(t, "demo")
	if r.Code != 0 || r.Stderr != "" {
		t.Errorf("got %+v, want exit code 0 and no errors", r)
	}
}

// Membership commands take the demo's node names, and a node that has left can come back.
func TestDemoMembership(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	dir := t.TempDir()
	r := (&clitest.CLI{}).With(`
leave 1
put k v
join 1
expect v on 1 get k

kill 2
leave 2
join 2
transfer 2
weaken 2
fails 7 transfer 2
fails 2 weaken 4
put other w --commit=2,follower
expect w get other --node 2 --consistency stale

kill 3
leave 3
`).Run(t, "demo", "--dir", dir)
	if r.Code != 0 {
		t.Fatalf("got %+v, want exit code 0", r)
	}
	r = (&clitest.CLI{}).With("expect v on 3 get k\n").Run(t, "demo", "--dir", dir)
	if r.Code != 0 {
		t.Errorf("the start after a node has left: got %+v, want exit code 0", r)
	}
}

// Node 1 can join again only once node 2 has restored the quorum.
func TestDemoRestartsMembersFirst(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	r := (&clitest.CLI{}).With("leave 1\nkill 2\nrestart\nput k v\nexpect v on 1 get k\n").Run(t, "demo")

	if r.Code != 0 {
		t.Errorf("got %+v, want exit code 0", r)
	}
}

// The demo's notes go to standard error, and JSON output has none.
func TestDemoNamesItsNodes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const legend = `^node 1 is /ip4/\S+\nnode 2 is /ip4/\S+\nnode 3 is /ip4/\S+\n`

	for _, c := range []struct{ script, wantStderr string }{
		{"peers", legend},
		{"checksum", legend},
		{"peers -o json\nchecksum -o json\nweaken 2 -o json\njoin 2 -o json", `^$`},
		{"weaken 2 --for 1h\nweaken 2 --for 0", `^node 2 is weakened: .* 1h0m0s, .*\nnode 2 may become the leader again\n$`},
		{"leave 3\njoin 3 --nonvoter\njoin 3", `node 3 has joined, and is a nonvoter\nnode 3 has joined, and is a voter\n$`},
	} {
		r := (&clitest.CLI{}).With(c.script).Run(t, "demo")

		if r.Code != 0 || strings.Contains(r.Stdout, "node ") || !regexp.MustCompile(c.wantStderr).MatchString(r.Stderr) {
			t.Errorf("%q: got %+v, want %q on stderr only", c.script, r, c.wantStderr)
		}
	}
}

func TestDemoExplainsPeersAndStats(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	r := (&clitest.CLI{}).With("kill follower\nput k v\npeers\nstats\n").Run(t, "demo")

	// The leader reports its latest dial. If that was in the listener's backlog at the kill, it was reset.
	oneCause := regexp.MustCompile(`(?m)^/ip4/\S+: unreachable: [^/\n]+: connection (refused|reset by peer)$`)
	if !oneCause.MatchString(r.Stderr) || !strings.Contains(r.Stderr, "STATE SIZE counts only SSTables") {
		t.Errorf("got %+v, want the killed node's error without a repeated multiaddr, and a note on the state's size", r)
	}
}

func TestDemoScriptFailures(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	dir := t.TempDir()

	c := (&clitest.CLI{}).With("put k v\nexpect w get k\nget nosuch\nput k 'w\nhas k\n")
	r := c.Run(t, "demo", "--dir", dir)
	if want := "skiff: standard input:2: got \"v\", expected \"w\"\n"; r.Code != 1 || r.Stderr != want || r.Stdout != "v\n" {
		t.Errorf("got %+v, want exit code 1, stdout \"v\\n\" and stderr %q", r, want)
	}

	if r := c.With("help\nwatch k\n").Run(t, "demo", "--dir", dir); r.Code != 2 ||
		!strings.Contains(r.Stderr, "standard input:2: 'skiff watch' is not in the demo: run it in another shell") {
		t.Errorf("watch: got %+v, want exit code 2 and the advice, for line 2, to run it in another shell", r)
	}

	r = c.With("expect v get k\nget nosuch\nput k 'w\nhas k\n").Run(t, "demo", "--dir", dir, "--keep-going")
	if r.Code != 3 || r.Stdout != "v\ntrue\n" {
		t.Errorf(`--keep-going: got %+v, want exit code 3 and stdout "v\ntrue\n"`, r)
	}
	if want := "skiff: standard input:2: \"nosuch\""; !strings.HasPrefix(r.Stderr, want) {
		t.Errorf("--keep-going: got stderr %q, want the prefix %q", r.Stderr, want)
	}
	if want := "skiff: standard input:3: a quote is not closed"; !strings.Contains(r.Stderr, want) {
		t.Errorf("--keep-going: got stderr %q, want %q in it", r.Stderr, want)
	}

	stop, err := root.StartDemo(t.Context(), dir)
	require.NoError(t, err)
	if r := c.Run(t, "demo", "--dir", dir); r.Code == 0 || !strings.Contains(r.Stderr, "in use") {
		t.Errorf(`a second demo in the same directory: got %+v, want a failure and "in use" in stderr`, r)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}

	clitest.Write(t, filepath.Join(dir, "addresses.json"), "[]")
	if r := c.Run(t, "demo", "--dir", dir); r.Code != 1 || !strings.Contains(r.Stderr, "damaged") {
		t.Errorf(`damaged directory: got %+v, want exit code 1 and "damaged" in stderr`, r)
	}

	if r := c.Run(t, "demo", "--script", filepath.Join(dir, "nosuch")); r.Code != 1 {
		t.Errorf("no script: got %+v, want exit code 1", r)
	}
}
