// Package busy tests the promise of docs/internals/failures.md: with up to 25 CPU-bound goroutines
// per core, a cluster is slow, but keeps a leader, its readiness and its locks, and says why it is
// slow. A sudden load can cause one failover as it begins.
package busy_test

import (
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
)

// workers is 25 for each of a host's four cores.
const workers = 100

func build(t *testing.T) string {
	testmode.OnlyDeep(t)
	program := filepath.Join(t.TempDir(), "host")
	require.NoError(t, process.Build(".", "./host", program))
	return program
}

var wrongDiagnosis = regexp.MustCompile(`overloaded:|can the others connect|whose disk takes|disk writes are stalled|disk hangs`)

// wantServed checks the latest phase. As after a crash, a member may be briefly unready in each
// of the expected elections.
func (c *cluster) wantServed(expectedElections int) {
	for _, h := range c.hosts {
		if h.Failed > 0 || int(h.Unready) > expectedElections || !h.Locked {
			c.t.Errorf("%c: want no failed call, no loss of readiness, and the lock", h.role)
		}
		if wrong := wrongDiagnosis.FindString(c.logOf(h)); wrong != "" {
			c.t.Errorf("%c: the log says %q", h.role, wrong)
		}
	}
}

// handovers returns how many members have stepped aside.
func (c *cluster) handovers() (n int) {
	for _, h := range c.hosts {
		n += min(strings.Count(c.logOf(h), "gave up the leadership"), 1)
	}
	return n
}

func TestBusyHosts(t *testing.T) {
	program := build(t)
	for _, test := range []struct {
		name             string
		voters           int
		busy, flags      string
		workers, seconds int
		elections        [2]uint64 // the least and the most
	}{
		{"all members", 3, "Lf", "", workers, 20, [2]uint64{0, 1}},
		{"five voters", 5, "Lf", "", workers, 20, [2]uint64{0, 1}},
		{"the followers", 3, "f", "", workers, 20, [2]uint64{0, 1}},
		{"the leader", 3, "L", "", workers, 15, [2]uint64{1, 2}},
		{"the leader of five", 5, "L", "", workers, 15, [2]uint64{1, 2}},
		{"a client", 3, "c", "", 3 * workers, 20, [2]uint64{0, 0}},
		{"real work on one core", 3, "Lf", "-compute -cores 1", 16, 20, [2]uint64{0, 1}},
		{"a job on the leader", 3, "Lf", "-if-leading", workers, 60, [2]uint64{1, 3}},
		{"an active drop-in", 3, "L", "-drop-in", workers, 30, [2]uint64{0, 0}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := start(t, slices.Repeat([]string{program}, test.voters), test.busy == "c", strings.Fields(test.flags)...)
			var got uint64
			if test.flags == "-drop-in" { // followers may take the start of a sudden load for a crash
				got = c.phase(test.busy, test.workers/3, 2)
			}
			got += c.phase(test.busy, test.workers, test.seconds)
			if got < test.elections[0] || got > test.elections[1] {
				t.Errorf("got %d elections, want %d to %d", got, test.elections[0], test.elections[1])
			}
			c.wantServed(c.handovers())
			if test.busy != "c" && !slices.ContainsFunc(c.hosts, c.namesCause) {
				t.Error("no log names the cause")
			}
		})
	}
	t.Run("200 groups", func(t *testing.T) { testBusyGroups(t, program) })
}

// Some of many groups time out before the process has sampled its delay, and fail over under the
// load. The others serve throughout.
func testBusyGroups(t *testing.T, program string) {
	const groups, longestFailover = 200, 25 * time.Second // the manual's 20 s, and the time for a put
	c := start(t, slices.Repeat([]string{program}, 3), false, "-groups", strconv.Itoa(groups))
	term := c.hosts[0].Term

	elections := c.phase("Lf", workers, 30)
	t.Logf("%d elections, %d of them in the group that gets the calls", elections, c.hosts[0].Term-term)
	if elections > groups {
		t.Errorf("got %d elections, want at most %d", elections, groups)
	}
	if !slices.ContainsFunc(c.hosts, c.namesCause) {
		t.Error("no log names the cause")
	}

	if c.hosts[0].Term == term {
		c.wantServed(int(elections))
		return
	}
	for _, h := range c.hosts {
		if h.Outage > longestFailover {
			t.Errorf("%c: no put succeeded for %v, want at most %v", h.role, h.Outage, longestFailover)
		}
	}
	c.wantServedAfterFailover()
}

// wantServedAfterFailover checks that no call fails any more, although the load continues.
func (c *cluster) wantServedAfterFailover() {
	c.phase("Lf", workers, 5)
	for _, h := range c.hosts {
		if h.Failed > 0 {
			c.t.Errorf("%c: %d calls failed after the failover", h.role, h.Failed)
		}
	}
}

// With the semaphore of docs/embedding.md, the process is not out of CPU.
func TestLimitedWork(t *testing.T) {
	c := start(t, slices.Repeat([]string{build(t)}, 3), false, "-limit", "3")
	c.phase("Lf", workers, 5)
	c.wantServed(0)
	if log := c.logOf(c.hosts[0]); strings.Contains(log, "out of CPU") {
		t.Error("the process is out of CPU")
	}
}

func TestFailoverWhileBusy(t *testing.T) {
	c := start(t, slices.Repeat([]string{build(t)}, 3), false)
	c.phase("Lf", workers, 5)
	c.hosts = slices.DeleteFunc(c.hosts, func(h *host) bool { return h.Leads && h.cmd.Process.Kill() == nil })
	c.phase("Lf", workers, 15)
	c.wantServedAfterFailover()
}
