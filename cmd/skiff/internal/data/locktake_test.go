package data_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Without a quorum, it is unknown whether a lock is held. A script must not mistake that for
// "another machine runs the job".
func TestLockWithoutQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses := clustertest.FreeAddresses(t, 2)
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true, Peers: addresses}) // waits for its missing peer
	c := clitest.On(addresses[0])
	c.Getenv["SKIFF_TIMEOUT"] = "1s"
	for _, args := range [][]string{
		{"lock", "job", "--wait", "1s", "--", "true"},
		{"lock", "job", "--try", "--", "true"},
		{"lock", "job", "--holders"},
	} {
		if r := c.RunConnected(t, args...); r.Code != 5 {
			t.Errorf("%q: got %+v, want exit code 5", args, r)
		}
	}
}

// If several machines run the same job with --once, only one machine runs it. If the job fails, the
// next machine runs it.
func TestLockOnce(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	if r := c.Run(t, "lock", "job", "--once", "1h", "--", "sh", "-c", "echo failed; exit 3"); r.Code != 3 || r.Stdout != "failed\n" {
		t.Errorf("a command that fails: got %+v, want its exit code 3 and its output 'failed'", r)
	}

	results := make(chan clitest.Result)
	for range 3 {
		go func() { results <- c.Run(t, "lock", "job", "--once", "1h", "--", "echo", "done") }()
	}
	ran := 0
	for range 3 {
		r := <-results
		switch {
		case r.Code != 0:
			t.Errorf("got %+v, want exit code 0", r)
		case r.Stdout == "done\n":
			ran++
		case !strings.Contains(r.Stderr, "not run"):
			t.Errorf("a caller that skips the command: got %+v, want 'not run' in stderr", r)
		}
	}
	if ran != 1 {
		t.Errorf("%d of 3 callers ran the command, want 1", ran)
	}

	for _, args := range [][]string{{"--once", "0s"}, {"--once", "-1h"}, {"--once", "1h", "--places", "2"}, {"--try", "--wait", "1s"}} {
		if r := c.Run(t, append(append([]string{"lock", "job"}, args...), "--", "true")...); r.Code != 2 {
			t.Errorf("%q: got %+v, want exit code 2", args, r)
		}
	}

	for until := time.Now().Add(clitest.Timeout); c.OK(t, "lock", "job", "--once", "1ms", "--", "echo", "next") != "next\n"; {
		if time.Now().After(until) {
			t.Fatal("the command does not run when the time is over")
		}
	}
}
