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

func TestLock(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	clitest.StartNode(t, address, skiff.Options{InMemory: true})
	c := clitest.On(address)

	for _, test := range []struct {
		args []string
		code int
		out  string
	}{
		{
			[]string{"lock", "job", "--value", "here", "--", "sh", "-c", `test $SKIFF_LOCK_TOKEN -gt 1 && echo "$0"`, "it ran"},
			0, "it ran\n",
		},
		{[]string{"lock", "job", "--", "sh", "-c", "exit 7"}, 7, ""},
		{[]string{"lock", "job", "--", "sh", "-c", "kill $$"}, 143, ""},
		{[]string{"lock", "job", "true"}, 2, ""},
		{[]string{"lock", "job", "--", "there-is-no-such-command"}, 2, ""},
		{[]string{"lock", "job", "--ttl", "1ms", "--", "true"}, 2, ""},
		{[]string{"lock", "", "--", "true"}, 2, ""},
		{[]string{"lock", "job", "--holders", "--", "true"}, 2, ""},
		{[]string{"lease", "revoke", "17"}, 3, ""},
		{[]string{"lease", "revoke", "x"}, 2, ""},
		{[]string{"lease", "list"}, 0, "LEASE  TTL  LEFT  FIRST KEY\n"},
	} {
		if r := c.Run(t, test.args...); r.Code != test.code || r.Stdout != test.out {
			t.Errorf("%q: got %+v, want exit code %d and %q in stdout", test.args, r, test.code, test.out)
		}
	}

	// Another process holds the lock, and then loses it.
	began := make(chan int)
	go func() {
		r := c.Run(t, "lock", "job", "--ttl", "2s", "--", "sh", "-c", "sleep 600 & wait")
		if !strings.Contains(r.Stderr, "the lock is lost") {
			t.Errorf("got %+v, want %q in stderr", r, "the lock is lost")
		}
		began <- r.Code
	}()

	var id string
	clustertest.Until(t, "a lease with the lock's key", func() bool {
		for line := range strings.Lines(c.OK(t, "lease", "list")) {
			if strings.Contains(line, "job") {
				id = strings.Fields(line)[0]
			}
		}
		return id != ""
	})

	for _, how := range []string{"--wait=50ms", "--try"} {
		if r := c.Run(t, "lock", "job", how, "--", "true"); r.Code != 4 {
			t.Errorf("%s with a lock that is taken: got %+v, want exit code 4", how, r)
		}
	}
	if r := c.Run(t, "lock", "job", "--", "there-is-no-such-command"); r.Code != 2 {
		t.Errorf("a missing command, with a lock that is taken: got %+v, want exit code 2", r)
	}

	c.OK(t, "lease", "revoke", id)
	if code := <-began; code != 143 {
		t.Errorf("after the lock is lost: got exit code %d, want 143 (128 + SIGTERM)", code)
	}
}

func TestPutWithTTL(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	clitest.StartNode(t, address, skiff.Options{InMemory: true})
	c := clitest.On(address)
	c.OK(t, "put", "short", "v", "--ttl", "1s")
	c.OK(t, "put", "long", "v", "--ttl", "1h", "--if-absent")
	for c.Run(t, "get", "short").Code == 0 {
		time.Sleep(50 * time.Millisecond)
	}
	if got := c.OK(t, "scan", "-o", "raw"); got != "long" && !strings.HasPrefix(got, "long") {
		t.Errorf("scan prints %q, want it to start with the key long", got)
	}
}
